// The copy of a shard in clusters below level 6: the new owner's leader logs the records, one chunk at a time.
// From level 6 on, `ShardTransfers` continues at the same cursor.

import KVBase
import NodeCore
import ShardCore
import SystemdSupport

extension GroupReplica {
    /// Asks for the next chunk of every shard that is being copied, and again where no answer came.
    /// Called every tick and after every chunk.
    func continueChunks(_ grant: IOGrant? = nil) {
        guard !store.imports.isEmpty || !copies.chunks.isEmpty, mayCopy, disk.lackOfRoom == nil
        else { return }
        let now = node.now
        for id in store.imports where node.level < .bulkTransfers {
            guard let owned = store.state.shards[id],
                case .importing(let source, _, let cursor) = owned.phase
            else { continue }
            if let place = copies.chunks.firstIndex(where: { $0.shard == id }) {
                let chunk = copies.chunks[place]
                // Applying one may take many turns.
                let isSilent =
                    now - chunk.asked >= ShardCopies.answerWait
                    && (!chunk.isLogged || backlog.entries.isEmpty)
                guard chunk.cursor != cursor || isSilent else { continue }
                if chunk.cursor != cursor {
                    countCopied(bytes: chunk.bytes, records: chunk.records, of: owned)
                }
                if isSilent, !chunk.isLogged, case .group = source {
                    copies.passOverReplica(asked: chunk.asked, now: now)
                }
                copies.chunks.remove(at: place)
            }
            guard let cursor, !isCopyHeld(of: id) else { continue }
            if case .archive = source, disk.lackOfSpareRoom != nil { continue }
            guard let grant else {
                requestGrant()
                continue
            }
            let token = node.random.next()
            copies.chunks.append(
                ShardCopies.Chunk(
                    shard: owned.shard.id, cursor: cursor, token: token, asked: now))
            switch source {
            case .group(let former):
                ask(
                    ShardReadRequest(
                        source: former, target: group, shard: owned.shard.id,
                        epoch: owned.shard.epoch, token: token, from: cursor, to: nil,
                        bytesMax: UInt32(grant.chunkBytes)))
            case .archive(let records):
                node.restores.ask(
                    records, for: owned, of: group, from: cursor,
                    bytesMax: UInt32(grant.chunkBytes), token: token)
            }
        }
    }

    private func requestGrant() {
        guard copies.grantRequest == nil else { return }
        copies.grantRequest = disk.scheduler.request(.move) { [weak self] grant in
            self?.copies.grantRequest = nil
            self?.continueChunks(grant)
        }
    }

    /// Logs a chunk: its records, then the command that moves the cursor behind them.
    func install(_ answer: ShardRecords, _ place: Int) {
        var chunk = copies.chunks[place]
        guard isSound(answer, asked: chunk.asked), !chunk.isLogged,
            let owned = store.state.shards[chunk.shard],
            case .importing(_, _, let cursor) = owned.phase, cursor == chunk.cursor
        else { return }
        let advance: Bytes
        do throws(DatabaseError) {
            let end = answer.to.map {
                // As short as it can be: places in the copy are logged, and keys may be long.
                RoutedCut.key(
                    between: answer.records.last?.routedKey ?? chunk.cursor, $0, .range)
            }
            advance = try LogCommand.shard(
                .advance(owned.shard.id, owned.shard.epoch, from: chunk.cursor, to: end)
            ).encoded(for: group, at: node.level)
        } catch {
            node.log.warning(
                "a shard copy is delayed",
                [
                    LogField("shard", chunk.shard), LogField("group", group),
                    LogField("reason", error.message),
                ])
            return holdCopy(of: chunk.shard, for: .seconds(60))
        }
        do throws(DatabaseError) {
            for record in answer.records { try enqueueImport(record, owned) }
            try advance.withRawBytes { (bytes) throws(DatabaseError) in
                try enqueue(bytes, keyHash: nil, waiter: .noOne)
            }
        } catch {
            // Too much is waiting: the chunk comes again, and its records may come twice.
            return
        }
        chunk.isLogged = true
        chunk.bytes = answer.records.reduce(0) {
            $0 + UInt64($1.routedKey.count + $1.body.count - 1)
        }
        chunk.records = UInt64(answer.records.count)
        disk.scheduler.charge(.move, bytes: Int(chunk.bytes), peer: PeerLoad(strain: answer.strain))
        chunk.asked = node.now
        copies.chunks[place] = chunk
    }
}
