// The owners of a quorum table's virtual range, as one of its replicas knew them.

import KVBase
import QuorumCore
import ShardCore

/// A quorum shard's owners as recorded in backup objects, so that a restore knows which replicas'
/// backups it needs before it reads any record.
public struct Ownership: Hashable, Sendable {
    public var placement: QuorumPlacement
    public var policy: QuorumPolicy

    public init(_ placement: QuorumPlacement, _ policy: QuorumPolicy) {
        self.placement = placement
        self.policy = policy
    }

    /// Whether the replica is an owner that is not still receiving its data.
    func hasAllData(_ replica: ReplicaID) -> Bool {
        placement.owners.contains(replica) && placement.joiningOwner != replica
    }

    /// Whether `completeOwners` form a read quorum. Once reads include a joining owner, the former owners alone do not
    /// suffice: the next placement accepts writes without them, and they may not know that.
    func canBeRead(from completeOwners: [ReplicaID]) -> Bool {
        let readers = placement.readers
        return readers.count(where: completeOwners.contains) >= policy.among(readers.count).reads
    }

    func encode(into writer: inout ByteWriter) {
        placement.encode(into: &writer)
        policy.encode(into: &writer)
    }

    init(from reader: inout ByteReader) throws(DatabaseError) {
        placement = try QuorumPlacement(from: &reader)
        policy = try QuorumPolicy(from: &reader)
    }
}

extension RangeEvent {
    /// Returns this event with the table ID and keys under which the quorum table's replica `replica` is backed up (see
    /// `StreamKey`).
    public func inStream(of replica: ReplicaID) -> RangeEvent {
        RangeEvent(
            index: index, sequencer: sequencer, table: TableID(streamOf: replica),
            range: StreamKey.range(table, range), kind: kind)
    }
}

/// The history of each quorum shard's owners, as the backups of its replicas record it.
struct Ownerships {
    struct Known {
        /// When the replica recorded the ownership, which may have begun earlier.
        var since: Sequencer
        var ownership: Ownership
    }

    /// The recorded ownerships, oldest first, by virtual range (identified by `StreamKey.ofFloor`) and then by the
    /// table ID under which a replica is backed up.
    private var known: [Bytes: [TableID: [Known]]] = [:]

    init(_ archive: Archive) {
        func add(_ ownership: Ownership, _ stream: TableID, _ range: KeyRange, _ since: Sequencer) {
            known[StreamKey.ofFloor(range.start), default: [:]][stream, default: []]
                .append(Known(since: since, ownership: ownership))
        }
        for page in archive.pages {
            guard let ownership = page.header.ownership else { continue }
            add(ownership, page.header.table, page.header.range, page.header.floor)
        }
        for event in archive.sets.lazy.flatMap(\.runs).flatMap(\.events) {
            guard case .placed(let ownership) = event.kind else { continue }
            add(ownership, event.table, event.range, event.sequencer)
        }
        known = known.mapValues { streams in
            streams.mapValues { list in list.sorted { $0.since < $1.since } }
        }
    }

    /// Returns the replica backups (streams) of the virtual range that contains `key`, with the owners they recorded.
    func streams(of key: Bytes) -> [(stream: TableID, known: [Known])] {
        (known[StreamKey.ofFloor(key)] ?? [:]).map { (stream: $0.key, known: $0.value) }
            .sorted { $0.stream < $1.stream }
    }
}
