import KVBase

/// An event as it is stored and shown in JSON: a type name and named fields. It is self-describing, so new types and
/// fields need no format version.
public struct EventRecord: Hashable, Sendable {
    public enum Value: Hashable, Sendable {
        case string(String)
        case number(UInt64)
        case bool(Bool)

        fileprivate static func id(_ id: some IntegerIdentity) -> Value {
            .number(UInt64(id.rawValue))
        }
    }

    public struct Field: Hashable, Sendable {
        public let name: String
        public let value: Value
    }

    public let type: String
    public internal(set) var fields: [Field]

    init(_ type: String, _ fields: KeyValuePairs<String, Value>) {
        self.type = type
        self.fields = fields.map { Field(name: $0.key, value: $0.value) }
    }

    // MARK: From and to events

    public init(_ event: ClusterEvent) {
        switch event {
        case .nodeAdmitted(let node, let id, let address, let isNew):
            self.init(
                "nodeAdmitted",
                [
                    "node": .string(node), "id": .id(id), "address": .string(address),
                    "isNew": .bool(isNew),
                ])
        case .nodeSuspect(let node, let reason):
            self.init("nodeSuspect", ["node": .string(node), "reason": .string(reason)])
        case .nodeDown(let node, let silenceMs):
            self.init("nodeDown", ["node": .string(node), "silenceMs": .number(silenceMs)])
        case .nodeUp(let node):
            self.init("nodeUp", ["node": .string(node)])
        case .nodeRemoved(let node, let id):
            self.init("nodeRemoved", ["node": .string(node), "id": .id(id)])
        case .maintenanceStarted(let node, let duration):
            self.init("maintenanceStarted", ["node": .string(node), "duration": .string(duration)])
        case .maintenanceEnded(let node, let reason):
            self.init("maintenanceEnded", ["node": .string(node), "reason": .string(reason)])
        case .weightChanged(let node, let from, let to):
            self.init(
                "weightChanged",
                ["node": .string(node), "from": .number(UInt64(from)), "to": .number(UInt64(to))])
        case .settingChanged(let name, let from, let to, let isDefault):
            self.init(
                "settingChanged",
                [
                    "name": .string(name), "from": .string(from), "to": .string(to),
                    "isDefault": .bool(isDefault),
                ])
        case .leadersChanged(let from, let reason):
            self.init("leadersChanged", ["from": .string(from), "reason": .string(reason)])
        case .shardSplit(let shard, let upper, let key):
            self.init(
                "shardSplit", ["shard": .id(shard), "upper": .id(upper), "key": .string(key)])
        case .shardsMerged(let shard, let upper, let key):
            self.init(
                "shardsMerged", ["shard": .id(shard), "upper": .id(upper), "key": .string(key)])
        case .shardHandedOver(let shard, let from, let to, let epoch, let isRollback):
            self.init(
                "shardHandedOver",
                [
                    "shard": .id(shard), "from": .id(from), "to": .id(to), "epoch": .id(epoch),
                    "isRollback": .bool(isRollback),
                ])
        case .replicaReplaced(let group, let from, let to):
            self.init(
                "replicaReplaced", ["group": .id(group), "from": .string(from), "to": .string(to)])
        case .replicaAdded(let group, let node):
            self.init("replicaAdded", ["group": .id(group), "node": .string(node)])
        case .quorumRecovered(let group, let left, let wanted, let isQuorumTable):
            self.init(
                "quorumRecovered",
                [
                    "group": .id(group), "left": .number(UInt64(left)),
                    "wanted": .number(UInt64(wanted)), "isQuorumTable": .bool(isQuorumTable),
                ])
        case .tableRestored(let table):
            self.init("tableRestored", ["table": .string(table)])
        case .finding(let code, let message):
            self.init("finding", ["code": .string(code), "message": .string(message)])
        case .alert(let name, let summary):
            self.init("alert", ["name": .string(name), "summary": .string(summary)])
        case .plain(let plain): self.init(plain.rawValue, [:])
        }
    }

    /// Decodes the event, ignoring unknown fields. Throws if a known type lacks one of its fields.
    func event() throws(DatabaseError) -> ClusterEvent {
        switch type {
        case "nodeAdmitted":
            try .nodeAdmitted(
                node: string("node"), id: id("id"), address: string("address"), isNew: bool("isNew")
            )
        case "nodeSuspect": try .nodeSuspect(node: string("node"), reason: string("reason"))
        case "nodeDown": try .nodeDown(node: string("node"), silenceMs: number("silenceMs"))
        case "nodeUp": try .nodeUp(node: string("node"))
        case "nodeRemoved": try .nodeRemoved(node: string("node"), id: id("id"))
        case "maintenanceStarted":
            try .maintenanceStarted(node: string("node"), duration: string("duration"))
        case "maintenanceEnded":
            try .maintenanceEnded(node: string("node"), reason: string("reason"))
        case "weightChanged":
            try .weightChanged(node: string("node"), from: number("from"), to: number("to"))
        case "settingChanged":
            try .settingChanged(
                name: string("name"), from: string("from"), to: string("to"),
                isDefault: bool("isDefault"))
        case "leadersChanged": try .leadersChanged(from: string("from"), reason: string("reason"))
        case "shardSplit":
            try .shardSplit(shard: id("shard"), upper: id("upper"), key: string("key"))
        case "shardsMerged":
            try .shardsMerged(shard: id("shard"), upper: id("upper"), key: string("key"))
        case "shardHandedOver":
            try .shardHandedOver(
                shard: id("shard"), from: id("from"), to: id("to"), epoch: id("epoch"),
                isRollback: bool("isRollback"))
        case "replicaReplaced":
            try .replicaReplaced(group: id("group"), from: string("from"), to: string("to"))
        case "replicaAdded": try .replicaAdded(group: id("group"), node: string("node"))
        case "quorumRecovered":
            try .quorumRecovered(
                group: id("group"), left: number("left"), wanted: number("wanted"),
                isQuorumTable: bool("isQuorumTable"))
        case "tableRestored": try .tableRestored(table: string("table"))
        case "finding": try .finding(code: string("code"), message: string("message"))
        case "alert": try .alert(name: string("name"), summary: string("summary"))
        default: .plain(ClusterEvent.Plain(rawValue: type) ?? .other)
        }
    }

    private subscript(name: String) -> Value? { fields.first { $0.name == name }?.value }

    private func invalid(_ name: String) -> DatabaseError {
        DatabaseError(
            .malformed, "corrupt event record: field \(name) of event \(type) is missing or invalid"
        )
    }

    private func string(_ name: String) throws(DatabaseError) -> String {
        guard case .string(let value) = self[name] else { throw invalid(name) }
        return value
    }

    private func bool(_ name: String) throws(DatabaseError) -> Bool {
        guard case .bool(let value) = self[name] else { throw invalid(name) }
        return value
    }

    private func number<Number: BinaryInteger>(_ name: String) throws(DatabaseError) -> Number {
        guard case .number(let value) = self[name], let number = Number(exactly: value) else {
            throw invalid(name)
        }
        return number
    }

    private func id<ID: IntegerIdentity>(_ name: String) throws(DatabaseError) -> ID {
        ID(try number(name) as ID.RawValue)
    }

    // MARK: Bytes

    private enum Tag: UInt8 {
        case string, number, bool
    }

    func encode(into writer: inout ByteWriter) {
        writer.write(type)
        writer.write(list: fields) { writer, field in
            writer.write(field.name)
            switch field.value {
            case .string(let value):
                writer.write(Tag.string.rawValue)
                writer.write(value)
            case .number(let value):
                writer.write(Tag.number.rawValue)
                writer.write(value)
            case .bool(let value):
                writer.write(Tag.bool.rawValue)
                writer.write(value)
            }
        }
    }

    init(from reader: inout ByteReader) throws(DatabaseError) {
        type = try reader.readString()
        fields = try reader.readList(elementBytesMin: 3) { (reader) throws(DatabaseError) in
            let name = try reader.readString()
            let value: Value =
                switch try reader.readEnum(Tag.self) {
                case .string: .string(try reader.readString())
                case .number: .number(try reader.readUInt64())
                case .bool: .bool(try reader.readBool())
                }
            return Field(name: name, value: value)
        }
    }
}
