// A backup catalog for tests.

import BackupCore
import KVBase
import QuorumCore
import ReplicationCore
import ShardCore

extension Archive {
    /// The quorum table `t`, whose three replicas have backed up their changes until these times.
    static func quorumTable(backedUpUntil ends: [UInt64]) -> Archive {
        let table = Table(
            id: TableID(7), name: "t", partitioning: .hash(virtualRanges: 1), engine: .lsm,
            replicas: 3, state: .active, quorum: QuorumPolicy())
        let owners = [ReplicaID(1), ReplicaID(2), ReplicaID(3)]
        let placement = QuorumPlacement(epoch: Epoch(1), owners: owners, hintReplicas: [])
        let kinds: [RangeEvent.Kind] = [
            .created(table.partitioning), .placed(Ownership(placement, QuorumPolicy())),
        ]
        var archive = Archive()
        archive.tables = [TableEntry(table: table, since: .zero)]
        archive.sets = zip(owners, ends).map { replica, end in
            let events = kinds.map {
                RangeEvent(
                    index: LogIndex(1), sequencer: Sequencer(endOf: 1), table: table.id,
                    range: table.partitioning.virtualRanges[0], kind: $0
                ).inStream(of: replica)
            }
            let run = GroupRun(
                group: GroupID(streamOf: replica),
                before: LogPosition(index: LogIndex(0), term: Term(1)),
                through: LogIndex(end), mark: Sequencer(endOf: end), events: events)
            return ChangeSet(name: "c\(replica)", runs: [run], parts: [])
        }
        return archive
    }
}
