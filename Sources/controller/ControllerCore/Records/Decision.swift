// What the log of decisions holds: what was decided, and what was noticed.

import BalanceCore
import KVBase
import ShardCore

/// Something that was decided, refused or noticed, and on which grounds. Kept for operators.
public struct Decision: Hashable, Sendable {
    /// Raw values are in the store, from level 3 on.
    public enum Kind: UInt8, Sendable {
        /// What was done or refused, and why.
        case decision = 0
        /// Others lead groups than before.
        case leaders = 1
        /// A daemon came, went or runs another version.
        case daemon = 2
        /// Something wants an operator's eye.
        case finding = 3
        /// What a finding told of is over.
        case relief = 4
        /// Prometheus has raised an alert, or taken it back.
        case alert = 5
    }

    public var number: UInt64
    /// Wall clock in milliseconds since 1970.
    public var at: UInt64
    public var nodes: [NodeID]
    /// `.none` for no group, and so on.
    public var group: GroupID
    public var operation: OperationID
    public var shard: ShardID
    public var text: String

    // Below level 3 all have what is said here of most.

    /// `.decision` of most.
    public var kind = Kind.decision
    /// Where it is about more than `group`; none of most.
    public var groups: [GroupID] = []
    /// The table's name, which outlives the table; empty of most.
    public var table = ""
    /// The entry of the audit log that asked for it; of a relief the decision that told of the finding. 0 of most.
    public var cause: UInt64 = 0
    /// From level 6 on. The start of a round has the prediction; a later entry with the same id has the verdict.
    public var check: DecisionCheck?

    /// From level 6 on.
    var storedEvent: ClusterEvent?
    /// For findings, alerts and their resolutions, from level 6 on.
    public internal(set) var links: EventLinks?

    /// What happened. For an older entry it is decoded from the text on each access.
    public var event: ClusterEvent { storedEvent ?? LegacyEvents.event(of: self) ?? .plain(.other) }

    /// Set in the stored kind if an event follows the cause.
    private static let eventFlag: UInt8 = 0x80

    /// The text with the check.
    public var fullText: String { check?.appended(to: text) ?? text }

    init(
        number: UInt64, at: UInt64, nodes: [NodeID], group: GroupID, operation: OperationID,
        shard: ShardID = .none, text: String
    ) {
        self.number = number
        self.at = at
        self.nodes = nodes
        self.group = group
        self.operation = operation
        self.shard = shard
        self.text = text
    }

    /// Whether there is something that only level 3 knows.
    private var saysMore: Bool {
        kind != .decision || !groups.isEmpty || !table.isEmpty || cause != 0
    }

    func encode(into writer: inout ByteWriter) {
        writer.write(number)
        writer.write(at)
        writer.write(list: nodes) { writer, node in writer.write(node) }
        writer.write(group)
        writer.write(operation)
        writer.write(shard)
        writer.write(text)
        guard saysMore || check != nil || storedEvent != nil else { return }
        writer.write(kind.rawValue | (storedEvent == nil ? 0 : Self.eventFlag))
        writer.write(list: groups) { writer, group in writer.write(group) }
        writer.write(table)
        writer.write(cause)
        if let storedEvent {
            var record = EventRecord(storedEvent)
            record.fields += links?.fields ?? []
            record.encode(into: &writer)
        }
        check?.encode(into: &writer)
    }

    init(from reader: inout ByteReader) throws(DatabaseError) {
        number = try reader.readUInt64()
        at = try reader.readUInt64()
        nodes = try reader.readList(elementBytesMin: 4) { (reader) throws(DatabaseError) in
            try reader.read()
        }
        group = try reader.read()
        operation = try reader.read()
        shard = try reader.read()
        text = try reader.readString()
        guard !reader.isAtEnd else { return }
        let tag = try reader.readUInt8()
        guard let kind = Kind(rawValue: tag & ~Self.eventFlag) else {
            throw DatabaseError(
                .malformed, "corrupt metadata record: decision \(number) has unknown type \(tag)")
        }
        self.kind = kind
        groups = try reader.readList(elementBytesMin: 4) { (reader) throws(DatabaseError) in
            try reader.read()
        }
        table = try reader.readString()
        cause = try reader.readUInt64()
        if tag & Self.eventFlag != 0 {
            let record = try EventRecord(from: &reader)
            storedEvent = try record.event()
            links = EventLinks(record)
        }
        if !reader.isAtEnd { check = try DecisionCheck(from: &reader) }
    }
}
