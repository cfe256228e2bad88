import BalanceCore
import KVBase

/// An entry of the operators' event log: what the controller decided, refused or noticed, and why.
public struct Decision: Hashable, Sendable {
    /// The type of an entry. The raw values are stored.
    public enum Kind: UInt8, Sendable {
        /// The controller did or refused something, and the entry says why.
        case decision = 0
        /// The leaders of some groups changed.
        case leaders = 1
        /// A daemon connected, disconnected or changed its version.
        case daemon = 2
        /// A finding needs an operator's attention.
        case finding = 3
        /// A finding was resolved.
        case relief = 4
        /// Prometheus raised or resolved an alert.
        case alert = 5
    }

    public var number: UInt64
    /// When the event happened, in milliseconds since 1970.
    public var at: UInt64
    public var nodes: [NodeID]
    /// The group that the entry is about, or `.none`. The same applies to `operation` and `shard`.
    public var group: GroupID
    public var operation: OperationID
    public var shard: ShardID
    public var text: String

    // A stored record may end here. The following fields then have their defaults.

    public var kind = Kind.decision
    /// All groups that the entry is about, if there are several. Usually empty.
    public var groups: [GroupID] = []
    /// The name of the table that the entry is about, usually empty. A name is stored because it stays meaningful after
    /// the table is dropped.
    public var table = ""
    /// The number of the audit entry that caused this entry or, for `.relief`, the number of the `Decision` that logged
    /// the finding. It is 0 if there is none, which is usual.
    public var cause: UInt64 = 0
    /// The balancer's prediction for a round of load balancing or, in a later entry with the same check ID, whether it
    /// came true.
    public var check: DecisionCheck?

    /// The typed event, or nil if the entry was stored without one.
    var storedEvent: ClusterEvent?
    /// The subjects, such as nodes, that a finding, alert or resolution is about.
    public internal(set) var links: EventLinks?

    /// The typed event that the entry records. An entry that was stored as text only has the type `other`.
    public var event: ClusterEvent { storedEvent ?? .plain(.other) }

    /// The bit that is set in the encoded `kind` byte if the record has a typed event after its `cause` field.
    private static let eventFlag: UInt8 = 0x80

    public var fullText: String { check?.appended(to: text) ?? text }

    public init(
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

    /// Whether the entry has a kind, a subject or a cause to store after its text.
    private var hasOrigin: Bool {
        kind != .decision || !groups.isEmpty || !table.isEmpty || cause != 0
    }

    public func encode(into writer: inout ByteWriter) {
        writer.write(number)
        writer.write(at)
        writer.write(list: nodes) { writer, node in writer.write(node) }
        writer.write(group)
        writer.write(operation)
        writer.write(shard)
        writer.write(text)
        guard hasOrigin || check != nil || storedEvent != nil else { return }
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
