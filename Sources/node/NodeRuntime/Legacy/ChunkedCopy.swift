// The copy of a shard in clusters below format version 6: the new owner's leader logs the records, one chunk at a time.
// From format version 6 on, `ShardTransfers` continues at the same cursor.

import KVBase
import NodeCore
import ShardCore
import SystemdSupport

/// Copies the shards that a leader imports through its log. A replica creates this on first use, and drops it with
/// its leadership.
final class ChunkedCopy {
    private struct Chunk {
        var shard: ShardID
        var cursor: Bytes
        var token: UInt64
        var asked: Instant
        /// Whether the chunk's records are queued for the log. The shard's copy cursor moves when they are applied.
        var isLogged = false
        var bytes: UInt64 = 0
        var records: UInt64 = 0
    }

    private let raft: RaftDriver
    private let writes: WritePipeline
    private let importer: ShardImporter
    private let archiveReads: ArchiveReads
    /// The chunks in flight, at most one per shard.
    private var chunks: [Chunk] = []
    private var grantRequest: IORequest?

    init(
        _ raft: RaftDriver, writes: WritePipeline, importer: ShardImporter,
        archiveReads: ArchiveReads
    ) {
        (self.raft, self.writes, self.importer) = (raft, writes, importer)
        self.archiveReads = archiveReads
    }

    deinit { grantRequest?.cancel() }

    private var context: NodeContext { raft.context }
    var isIdle: Bool { chunks.isEmpty }

    /// Requests the next chunk of every shard that is being copied, and repeats unanswered requests. Without a `grant`,
    /// it first asks the disk's scheduler for one. Called every tick and after every chunk.
    func advanceCopies(_ grant: IOGrant? = nil) {
        guard !raft.store.imports.isEmpty || !chunks.isEmpty, raft.isServing,
            raft.disk.lackOfSpace == nil
        else { return }
        let now = context.now
        for id in raft.store.imports where context.formatVersion < .bulkTransfers {
            guard let owned = raft.store.state.shards[id],
                case .importing(let source, _, let cursor) = owned.phase
            else { continue }
            if let index = chunks.firstIndex(where: { $0.shard == id }) {
                let chunk = chunks[index]
                // Applying a logged chunk may take many turns.
                let isSilent =
                    now - chunk.asked >= ShardCopies.responseWait
                    && (!chunk.isLogged || raft.backlog.entries.isEmpty)
                guard chunk.cursor != cursor || isSilent else { continue }
                if chunk.cursor != cursor {
                    importer.progress.count(bytes: chunk.bytes, records: chunk.records, of: owned)
                }
                if isSilent, !chunk.isLogged, case .group = source {
                    importer.passOverSource(asked: chunk.asked, now: now)
                }
                chunks.remove(at: index)
            }
            guard let cursor, !importer.progress.isHeld(id) else { continue }
            if case .archive = source, raft.disk.lackOfSpareSpace != nil { continue }
            guard let grant else {
                requestGrant()
                continue
            }
            let token = context.random.next()
            chunks.append(
                Chunk(shard: owned.shard.id, cursor: cursor, token: token, asked: now))
            switch source {
            case .group(let former):
                importer.ask(
                    ShardReadRequest(
                        source: former, target: raft.store.group, shard: owned.shard.id,
                        epoch: owned.shard.epoch, token: token, from: cursor, to: nil,
                        bytesMax: UInt32(grant.chunkBytes)))
            case .archive(let records):
                archiveReads.ask(
                    records, for: owned, of: raft.store.group, from: cursor,
                    bytesMax: UInt32(grant.chunkBytes)
                ) { [weak self] chunk in
                    guard let self else { return }
                    var response = ShardRecords(
                        target: raft.store.group, token: token, to: chunk.to, records: chunk.records
                    )
                    response.strain = context.times.strain
                    _ = receive(response)
                }
            }
        }
    }

    private func requestGrant() {
        guard grantRequest == nil else { return }
        grantRequest = raft.disk.scheduler.request(.move) { [weak self] grant in
            self?.grantRequest = nil
            self?.advanceCopies(grant)
        }
    }

    /// Handles the response to a chunk request, and logs its records if they are valid and still needed. Returns false
    /// if the response matches no chunk in flight.
    func receive(_ response: ShardRecords) -> Bool {
        guard let index = chunks.firstIndex(where: { $0.token == response.token }) else {
            return false
        }
        install(response, index)
        return true
    }

    /// Logs the chunk at `index`: first its records, then the command that advances the copy cursor past them.
    private func install(_ response: ShardRecords, _ index: Int) {
        var chunk = chunks[index]
        guard importer.isSound(response, asked: chunk.asked), !chunk.isLogged,
            let owned = raft.store.state.shards[chunk.shard],
            case .importing(_, _, let cursor) = owned.phase, cursor == chunk.cursor
        else { return }
        let advance: Bytes
        do throws(DatabaseError) {
            let end = response.to.map {
                // Use the shortest possible cursor: cursors are logged, and keys may be long.
                RoutedCut.key(
                    between: response.records.last?.routedKey ?? chunk.cursor, $0, .range)
            }
            advance = try LogCommand.shard(
                .advance(owned.shard.id, owned.shard.epoch, from: chunk.cursor, to: end)
            ).encoded(for: raft.store.group, at: context.formatVersion)
        } catch {
            context.log.warning(
                "a shard copy is delayed",
                [
                    LogField("shard", chunk.shard), LogField("group", raft.store.group),
                    LogField("reason", error.message),
                ])
            return importer.progress.hold(owned, for: .seconds(60))
        }
        do throws(DatabaseError) {
            for record in response.records { try writes.enqueueImport(record, owned) }
            try writes.enqueue(unawaited: advance)
        } catch {
            // Too much is waiting: the chunk comes again, and its records may come twice.
            return
        }
        chunk.isLogged = true
        chunk.bytes = response.records.reduce(0) {
            $0 + UInt64($1.routedKey.count + $1.body.count - 1)
        }
        chunk.records = UInt64(response.records.count)
        raft.disk.scheduler.charge(
            .move, bytes: Int(chunk.bytes), peer: PeerLoad(strain: response.strain))
        chunk.asked = context.now
        chunks[index] = chunk
    }
}
