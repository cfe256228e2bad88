// A shard on its way from another group or from a backup: the new owner's leader copies it, chunk by chunk, through
// its own log. What an operation must know of a key that is not copied yet is fetched at once
// (GroupReplica+Fetches.swift).

import EventLoop
import KVBase
import Metrics
import NodeCore
import ReplicationCore
import ShardCore
import StorageAPI
import SystemdSupport
import WireProtocol

extension GroupReplica {
    // MARK: The copy

    /// Only the tick goes through all that waits: thousands of answers may come at once.
    func tickCopies(_ now: Instant) {
        if !copies.isIdle, mayCopy {
            expireFetches(now)
            expirePages(now)
            expireTransactions(now)
        }
        continueCopies()
    }

    var mayCopy: Bool { isLeader && core.canPropose && !isFailed }

    /// Asks for the next chunk of every shard that is being copied, and again where no answer came.
    /// Called every tick and after every chunk.
    func continueCopies() {
        guard !store.imports.isEmpty || !copies.chunks.isEmpty, mayCopy, disk.lackOfRoom == nil
        else { return }
        let now = node.now
        for id in store.imports {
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
                if chunk.cursor != cursor { account(for: chunk, of: owned) }
                if isSilent, !chunk.isLogged, case .group = source {
                    copies.passOverReplica(asked: chunk.asked, now: now)
                }
                copies.chunks.remove(at: place)
            }
            guard let cursor, now >= copies.accounts[id]?.heldUntil ?? .origin else { continue }
            if case .archive = source, disk.lackOfSpareRoom != nil { continue }
            guard now >= copies.notBefore else {
                awaitPace(now)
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
                        bytesMax: copies.pace.chunkBytes, isGentle: copies.pace.isSlowest))
            case .archive(let records):
                node.restores.ask(
                    records, for: owned, of: group, from: cursor,
                    bytesMax: copies.pace.chunkBytes, token: token)
            }
        }
    }

    /// Ticks are too far apart for a fast copy.
    private func awaitPace(_ now: Instant) {
        guard !copies.isTimerSet else { return }
        copies.isTimerSet = true
        node.loop.schedule(after: copies.notBefore - now) { [weak self] in
            self?.copies.isTimerSet = false
            self?.continueCopies()
        }
    }

    /// The chunk is applied: the cursor stands behind it.
    private func account(for chunk: ShardCopies.Chunk, of owned: OwnedShard) {
        guard chunk.isLogged else { return }
        var account = account(of: owned)
        account.bytes += chunk.bytes
        account.records += chunk.records
        copies.accounts.set(account, for: owned.shard.id)
    }

    private func account(of owned: OwnedShard) -> ShardCopies.Account {
        if let known = copies.accounts[owned.shard.id], known.epoch == owned.shard.epoch {
            return known
        }
        return ShardCopies.Account(epoch: owned.shard.epoch)
    }

    /// Lets the copy of a shard rest for a while; operations still fetch what they need.
    func holdCopy(of shard: ShardID, for time: Nanoseconds = NodeCommand.holdTime) {
        guard let owned = store.state.shards[shard] else { return }
        var account = account(of: owned)
        account.heldUntil = node.now + time
        copies.accounts.set(account, for: shard)
    }

    /// Of every copy that this replica leads.
    func copyReports() -> [CopyReport] {
        guard isLeader, core.canPropose, !isFailed else { return [] }
        return store.imports.compactMap { id in
            guard let owned = store.state.shards[id],
                case .importing(let source, _, let cursor) = owned.phase
            else { return nil }
            let account = account(of: owned)
            var report = CopyReport(
                shard: id, epoch: owned.shard.epoch, isWhole: cursor == nil,
                bytes: account.bytes, records: account.records, isThrottled: copies.pace.isThrottled
            )
            if cursor != nil, case .archive = source {
                report.problem = disk.lackOfSpareRoom ?? node.restores.problem(of: id)
            }
            return report
        }
    }

    func ask(_ request: ShardReadRequest) {
        guard let placements = node.cluster.map.groups[request.source]?.placements,
            !placements.isEmpty
        else { return }
        let target = placements[copies.turn % placements.count].node
        if target == node.cluster.node {
            guard node.replica(request.source) != nil else {
                return copies.passOverReplica(asked: node.now, now: node.now)
            }
            return node.receive(ShardRead(request: request, asker: target, came: node.now))
        }
        node.peers.send(.shardRead, to: target) { request.encode(into: &$0) }
    }

    func receive(_ answer: ShardRecords) {
        if let place = copies.chunks.firstIndex(where: { $0.token == answer.token }) {
            install(answer, place)
        } else if let place = copies.fetches.firstIndex(where: { $0.token == answer.token }) {
            resume(answer, place)
        } else if let place = copies.pages.firstIndex(where: { $0.unanswered[answer.token] != nil })
        {
            receivePart(answer, place)
        } else {
            receiveForTransaction(answer)
        }
    }

    func isSound(_ answer: ShardRecords, asked: Instant) -> Bool {
        if answer.error == nil, answer.digest == ShardRecords.digest(of: answer.records) {
            return true
        }
        // Asked again, of another replica, once this one counts as silent.
        copies.passOverReplica(asked: asked, now: node.now)
        return false
    }

    /// Logs a chunk: its records, then the command that moves the cursor behind them.
    private func install(_ answer: ShardRecords, _ place: Int) {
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
                "the copy of a shard waits",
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
        let now = node.now
        copies.pace.observe(strain: max(answer.strain, node.times.strain), now: now)
        if !copies.pace.isSlowest { node.times.noteDisturbance(at: node.now) }
        copies.notBefore =
            max(copies.notBefore, chunk.asked) + copies.pace.duration(bytes: chunk.bytes)
        chunk.asked = now
        copies.chunks[place] = chunk
    }

    func enqueueImport(
        _ record: ShardRecords.Record, _ owned: OwnedShard
    ) throws(DatabaseError) {
        let prefix = owned.partitioning.prefixByteCount
        guard record.routedKey.count >= prefix, owned.shard.range.contains(record.routedKey) else {
            throw DatabaseError(.malformed, "a record outside shard \(owned.shard.id)")
        }
        var writer = ByteWriter(reserving: 64 + record.routedKey.count + record.body.count)
        record.routedKey.withUnsafeBytes { routedKey in
            record.body.withUnsafeBytes { body in
                ImportedRecord(
                    shard: owned.shard.id, epoch: owned.shard.epoch,
                    key: UnsafeRawBufferPointer(rebasing: routedKey[prefix...]),
                    sequencer: record.sequencer, flags: body[0],
                    value: UnsafeRawBufferPointer(rebasing: body[1...])
                ).encode(for: group, into: &writer)
            }
        }
        let key = StorageLayout.key(store.id, owned.shard.table, record.routedKey)
        let hash = key.withUnsafeBytes { stableHash($0) }
        try writer.bytes.withRawBytes { (bytes) throws(DatabaseError) in
            try enqueue(bytes, keyHash: hash, waiter: .noOne)
        }
    }

    // MARK: Operations that depend on the former owner

    /// The leadership is gone: none of what waits here was logged.
    func abandonCopies() {
        abandonTransactions()
        let fetches = copies.fetches
        let pages = copies.pages
        copies = ShardCopies(bytesPerSecond: node.settings.copyBytesPerSecond)
        for page in pages { answerNotLeader(page.waiter) }
        for fetch in fetches {
            for (_, waiter) in fetch.operations { answerNotLeader(waiter) }
        }
    }
}
