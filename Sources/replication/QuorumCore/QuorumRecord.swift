import KVBase

/// A value with the sequencer of the write that stored it.
public struct QuorumValue: Hashable, Sendable {
    public var sequencer: Sequencer
    public var bytes: Bytes

    public init(sequencer: Sequencer, bytes: Bytes) {
        self.sequencer = sequencer
        self.bytes = bytes
    }
}

/// A record of a quorum table. Without values it is a tombstone.
///
/// With `CONFLICTS KEEP` these are dotted version vectors (Preguiça et al. 2010): the sequencer of
/// a write is its dot, and its last field names the owner that issued it.
///
/// Invariants: `marks` has exactly one entry with `CONFLICTS LAST`, and otherwise one for each
/// issuer, in their order. Every write up to the mark of its issuer is among `values` or was
/// replaced. Values are in order of their sequencers. Equal marks mean equal records.
public struct QuorumRecord: Hashable, Sendable, ByteCodable {
    /// The limits on the number and total size of a key's conflicting values. Beyond them a put
    /// must replace a value. Merging after a network partition may still exceed them.
    public static let valuesMax = 16
    public static let bytesMax = 1 << 20

    public let conflicts: Conflicts
    /// The version vector: the newest write of each issuer. It is the context that a client gets
    /// with the values.
    public internal(set) var marks: [Sequencer]
    public internal(set) var values: [QuorumValue]

    /// Creates the record of a write to a table with `CONFLICTS LAST`; a nil `value` deletes.
    public init(_ sequencer: Sequencer, value: Bytes?) {
        conflicts = .last
        marks = [sequencer]
        values = value.map { [QuorumValue(sequencer: sequencer, bytes: $0)] } ?? []
    }

    /// Creates the record that results from applying a put to an owner's current record, `held`. The put replaces
    /// exactly the values that the version vector `context` covers; a nil `value` adds none.
    init(
        putting value: Bytes?, _ sequencer: Sequencer, context: [Sequencer],
        over held: QuorumRecord?
    ) {
        conflicts = .keep
        marks = Self.newest((held?.marks ?? []) + context + [sequencer], .keep)
        values = (held?.values ?? []).filter { !Self.covers(context, $0.sequencer, .keep) }
        if let value { values.append(QuorumValue(sequencer: sequencer, bytes: value)) }
    }

    public var newest: Sequencer { marks.reduce(.zero, max) }

    /// The total size of the record's values.
    var byteCount: Int { values.reduce(0) { $0 + $1.bytes.count } }

    /// Whether the record contains the write with this sequencer, or a later write that replaced it.
    func covers(_ write: Sequencer) -> Bool { Self.covers(marks, write, conflicts) }

    /// Drops the bytes of the values, but keeps the fact that they exist.
    public mutating func empty() {
        for index in values.indices { values[index].bytes = [] }
    }

    /// The checksum by which owners compare records.
    public func sum(of key: Bytes) -> UInt64 {
        marks.reduce(key.withUnsafeBytes { stableHash($0) }) { hash, mark in
            let last = UInt64(mark.counter) << 32 | UInt64(mark.node.rawValue)
            return SeededRandom.mix(SeededRandom.mix(hash ^ mark.time) ^ last)
        }
    }

    // MARK: Marks

    private static func covers(
        _ marks: [Sequencer], _ write: Sequencer, _ conflicts: Conflicts
    ) -> Bool {
        marks.contains { $0 >= write && (conflicts == .last || $0.node == write.node) }
    }

    static func newest(_ marks: [Sequencer], _ conflicts: Conflicts) -> [Sequencer] {
        guard conflicts == .keep else { return marks.max().map { [$0] } ?? [] }
        var newest: [Sequencer] = []
        for mark in marks.sorted(by: { ($0.node, $0) < ($1.node, $1) }) {
            if newest.last?.node == mark.node { newest.removeLast() }
            newest.append(mark)
        }
        return newest
    }
}

extension QuorumRecord {
    public func encode(into writer: inout ByteWriter) {
        writer.write(conflicts.rawValue)
        writer.write(list: marks)
        writer.write(list: values) { writer, value in
            writer.write(value.sequencer)
            writer.write(value.bytes)
        }
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        conflicts = try reader.readEnum()
        marks = try reader.readList(elementBytesMin: Sequencer.byteCount)
        values = try reader.readList(elementBytesMin: Sequencer.byteCount + 4) {
            (reader) throws(DatabaseError) in
            QuorumValue(sequencer: try reader.readSequencer(), bytes: try reader.readBytes())
        }
        guard !marks.isEmpty, marks == Self.newest(marks, conflicts),
            values.allSatisfy({ covers($0.sequencer) }),
            zip(values, values.dropFirst()).allSatisfy({ $0.sequencer < $1.sequencer }),
            conflicts == .keep || values.isEmpty || values.map(\.sequencer) == marks
        else {
            throw DatabaseError(
                .malformed,
                "corrupt quorum table record: its version metadata does not match its values")
        }
    }
}

/// One replica's state of a key: its record, and the floor below which a missing write counts as
/// deleted.
public struct KeyState: Hashable, Sendable {
    public var record: QuorumRecord?
    /// All owners were verified to be equal up to this sequencer, so an older write that is not in
    /// `record` was deleted.
    public var floor: Sequencer

    public init(record: QuorumRecord?, floor: Sequencer) {
        self.record = record
        self.floor = floor
    }

    func covers(_ write: Sequencer) -> Bool { write <= floor || record?.covers(write) == true }

    /// Whether this state already reflects every write of `other`: it has the write or a replacement, or the write is
    /// at or below `floor`.
    func covers(_ other: QuorumRecord) -> Bool { other.marks.allSatisfy(covers) }

    private func has(_ write: Sequencer) -> Bool {
        record?.values.contains { $0.sequencer == write } == true
    }

    /// Merges another replica's state of the key into this one. Keeps each value that both sides have, or that one side
    /// has and the other has not seen, and takes the higher floor. Merging is commutative and idempotent.
    public mutating func merge(_ other: KeyState) {
        var values = (record?.values ?? []).filter {
            other.has($0.sequencer) || !other.covers($0.sequencer)
        }
        values += (other.record?.values ?? []).filter {
            !has($0.sequencer) && !covers($0.sequencer)
        }
        let floor = max(self.floor, other.floor)
        if var merged = record ?? other.record {
            merged.marks = QuorumRecord.newest(
                merged.marks + (other.record?.marks ?? []), merged.conflicts)
            merged.values = values.sorted { $0.sequencer < $1.sequencer }
            record = merged.isOver(at: floor) ? nil : merged
        }
        self.floor = floor
    }
}

extension QuorumRecord {
    /// Whether this is a tombstone that can be purged, given that all owners are equal up to the sequencer `floor`.
    public func isOver(at floor: Sequencer) -> Bool { values.isEmpty && newest <= floor }
}
