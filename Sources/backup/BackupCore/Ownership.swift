// Who held a virtual range of a quorum table, as one of its replicas knew it.

import KVBase
import QuorumCore
import ShardCore

/// Objects say it of themselves, so that it is known which streams give a moment before a record is read.
public struct Ownership: Hashable, Sendable {
    public var placement: QuorumPlacement
    public var terms: QuorumPolicy

    public init(_ placement: QuorumPlacement, _ terms: QuorumPolicy) {
        self.placement = placement
        self.terms = terms
    }

    /// It is an owner, and not one that is still being filled.
    func isFilled(_ replica: ReplicaID) -> Bool {
        placement.owners.contains(replica) && placement.newcomer != replica
    }

    /// Whether a read could be made of these owners. The former ones will not do once reads ask the newcomer: the next
    /// placement, of which they may not have heard, writes without them.
    func canBeRead(from filled: [ReplicaID]) -> Bool {
        let readers = placement.readers
        return readers.count(where: filled.contains) >= terms.among(readers.count).reads
    }

    func encode(into writer: inout ByteWriter) {
        placement.encode(into: &writer)
        terms.encode(into: &writer)
    }

    init(from reader: inout ByteReader) throws(DatabaseError) {
        placement = try QuorumPlacement(from: &reader)
        terms = try QuorumPolicy(from: &reader)
    }
}

extension RangeEvent {
    /// As the stream of the replica has it.
    public func inStream(of replica: ReplicaID) -> RangeEvent {
        RangeEvent(
            index: index, sequencer: sequencer, table: TableID(streamOf: replica),
            range: StreamKey.range(table, range), kind: kind)
    }
}

/// What the streams of a backup tell of owners.
struct Ownerships {
    struct Known {
        /// From here on, if not before.
        var since: Sequencer
        var ownership: Ownership
    }

    /// By the key of a virtual range's floor, then by stream, the oldest first.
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

    /// Those that have something of the virtual range with this key of a stream, in order.
    func streams(of key: Bytes) -> [(stream: TableID, known: [Known])] {
        (known[StreamKey.ofFloor(key)] ?? [:]).map { (stream: $0.key, known: $0.value) }
            .sorted { $0.stream < $1.stream }
    }
}
