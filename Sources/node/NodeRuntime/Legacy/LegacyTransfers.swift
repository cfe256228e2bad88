// The transfers of a replica in a cluster at format version 5 or below.

import KVBase

/// Owns a replica's transfers below format version 6: its pushed snapshots and its chunked shard copy. Both are created
/// on first use, so neither is created from format version 6 on.
final class LegacyTransfers {
    @exclusivity(unchecked) fileprivate(set) var pushed: PushedSnapshots?
    @exclusivity(unchecked) private var copy: ChunkedCopy?

    /// Whether a transfer needs the replica's ticks.
    func isBusy(isLeader: Bool) -> Bool {
        pushed?.store != nil || isLeader && copy?.isIdle == false
    }

    /// Requests the next chunks of the shards that are being imported. From format version 6 on, where `ShardTransfers`
    /// copies shards, it drops the chunked copy instead.
    func continueCopy(
        _ raft: RaftDriver, writes: WritePipeline, importer: ShardImporter,
        archiveReads: ArchiveReads
    ) {
        guard raft.context.formatVersion < .bulkTransfers else { return dropCopy() }
        if copy == nil, !raft.store.imports.isEmpty {
            copy = ChunkedCopy(raft, writes: writes, importer: importer, archiveReads: archiveReads)
        }
        copy?.advanceCopies()
    }

    func dropCopy() { copy = nil }

    /// Passes the response to the chunked copy, and returns whether it answers one of its chunk requests.
    func receive(_ response: ShardRecords) -> Bool { copy?.receive(response) == true }
}

extension GroupReplica: PushedSnapshotHost {
    func makePushedSnapshots() -> PushedSnapshots {
        let pushed = legacy.pushed ?? PushedSnapshots(self, context, pulled: snapshots)
        legacy.pushed = pushed
        return pushed
    }
}
