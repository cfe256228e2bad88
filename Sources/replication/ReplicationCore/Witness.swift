import KVBase

/// Detects disks that were reverted to an older copy (docs/internals/replication.md#disk-rollback).
///
/// No disk can reveal its own rollback. Daemons therefore tell each other how far their logs have come, store what they
/// hear, and repeat it on each new connection. A daemon that hears more than it has knows that it was rolled back.
public struct Witness: Sendable {
    /// A daemon, by its name: on its first connections it has no ID yet.
    public enum Peer: Hashable, Comparable, Sendable {
        case node(String)
        case controller(String)
    }

    /// What a restart must not forget about one of this daemon's replicas.
    public struct ReplicaRecord: Hashable, Sendable {
        /// The raw values are stored.
        public enum Condition: UInt8, Sendable {
            case sound = 1
            /// Its disk was rolled back, and it has not caught up since (`Event.rolledBack`).
            case rolledBack = 2
            /// It holds committed entries that its group lacks (`Effects.hasDiverged`).
            case diverged = 3
        }

        public var replica: ReplicaID
        public var condition: Condition
        /// An entry that is committed. The log does not record that.
        public var committed: LogPosition

        public init(_ replica: ReplicaID, _ condition: Condition, committed: LogPosition) {
            (self.replica, self.condition, self.committed) = (replica, condition, committed)
        }
    }

    /// The part of a witness that is stored.
    public struct Memory: Hashable, Sendable {
        fileprivate var peers: [Peer: [Sighting]] = [:]
        /// What is added to the count of an own log that was rolled back, so that its count rises again.
        fileprivate var leads: [UInt64: UInt64] = [:]
        /// The newest metadata that an active controller has announced.
        public var metadata = MetadataVersion.unknown
        public var replicas: [ReplicaRecord] = []

        public init() {}
    }

    fileprivate typealias Sighting = WitnessStatement.Sighting

    /// How far a rolled-back log continues above the count that revealed it. Other witnesses may know a higher one.
    private static let jump: UInt64 = 1 << 32
    /// The most logs that are remembered of one peer, which gets a new one whenever a disk is exchanged.
    private static let logsMax = 2 * Limits.dataDirectoriesMax

    public var memory: Memory
    private let incarnation: UInt64
    /// This daemon's logs, without their leads.
    private var logs: [Sighting] = []

    public init(_ memory: Memory = Memory(), incarnation: UInt64) {
        (self.memory, self.incarnation) = (memory, incarnation)
    }

    /// Records how far this daemon's logs are. The first call must precede any write to them.
    public mutating func observe(_ marks: [LogMark]) {
        logs = marks.map { mark in
            Sighting(
                log: mark.log, incarnation: incarnation,
                start: logs.first { $0.log == mark.log }?.start ?? mark.count, count: mark.count)
        }
    }

    /// This daemon's logs as it reports them.
    public var own: [WitnessStatement.Sighting] {
        logs.map { log in
            let lead = memory.leads[log.log] ?? 0
            return Sighting(
                log: log.log, incarnation: incarnation, start: log.start + lead,
                count: log.count + lead)
        }
    }

    public func statement(to peer: Peer, metadata: MetadataVersion) -> WitnessStatement {
        var statement = WitnessStatement()
        (statement.own, statement.yours, statement.metadata) = (
            own, memory.peers[peer] ?? [], metadata
        )
        return statement
    }

    /// Remembers a peer's logs, and returns the IDs of the own logs that its statement proves to be rolled back. Each
    /// rollback is returned once, so the caller must store its consequences together with `memory`.
    public mutating func receive(_ statement: WitnessStatement, from peer: Peer) -> [UInt64] {
        for sighting in statement.own { remember(sighting, of: peer) }
        var rolledBack: [UInt64] = []
        for log in own {
            guard let seen = statement.yours.first(where: { $0.log == log.log }), log.isBehind(seen)
            else { continue }
            memory.leads[log.log, default: 0] += seen.count - log.start + Self.jump
            rolledBack.append(log.log)
        }
        return rolledBack
    }

    /// The evidence of a rollback is kept until the peer has heard it, and has raised its count.
    private mutating func remember(_ sighting: Sighting, of peer: Peer) {
        var known = memory.peers[peer] ?? []
        if let index = known.firstIndex(where: { $0.log == sighting.log }) {
            // A restart alone is no reason to write.
            guard !sighting.isBehind(known[index]), sighting.count > known[index].count else {
                return
            }
            known[index] = sighting
        } else {
            known = known.suffix(Self.logsMax - 1) + [sighting]
        }
        memory.peers[peer] = known
    }
}

extension Witness.Memory: ByteCodable {
    public func encode(into writer: inout ByteWriter) {
        writer.write(list: peers.sorted { $0.key < $1.key }) { writer, peer in
            switch peer.key {
            case .node(let name):
                writer.write(false)
                writer.write(name)
            case .controller(let name):
                writer.write(true)
                writer.write(name)
            }
            writer.write(list: peer.value)
        }
        writer.write(list: leads.sorted { $0.key < $1.key }) { writer, lead in
            writer.write(lead.key)
            writer.write(lead.value)
        }
        metadata.encode(into: &writer)
        writer.write(list: replicas) { writer, record in
            writer.write(record.replica)
            writer.write(record.condition.rawValue)
            writer.write(record.committed.index)
            writer.write(record.committed.term)
        }
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        let known = try reader.readList(elementBytesMin: 9) {
            (reader) throws(DatabaseError) -> (Witness.Peer, [Witness.Sighting]) in
            let isController = try reader.readBool()
            let name = try reader.readString()
            return (
                isController ? .controller(name) : .node(name),
                try reader.readList(
                    of: Witness.Sighting.self, elementBytesMin: Witness.Sighting.byteCount)
            )
        }
        peers = Dictionary(known) { $1 }
        let added = try reader.readList(elementBytesMin: 16) { (reader) throws(DatabaseError) in
            (try reader.readUInt64(), try reader.readUInt64())
        }
        leads = Dictionary(added) { $1 }
        metadata = try MetadataVersion(from: &reader)
        replicas = try reader.readList(elementBytesMin: 21) { (reader) throws(DatabaseError) in
            Witness.ReplicaRecord(
                try reader.read(), try reader.readEnum(),
                committed: LogPosition(index: try reader.read(), term: try reader.read()))
        }
    }
}
