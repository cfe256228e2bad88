// What a leader does with requests, and with shards that it takes over: as in NodeRuntime's GroupReplica, without
// lists, updates and transactions.

import KVBase
import NodeCore
import ReplicationCore
import ShardCore

/// What the former owner of a shard is asked.
struct ClusterQuestion {
    var source: GroupID
    var shard: ShardID
    var epoch: Epoch
    var from: Bytes
    /// Nil: to the end of the shard.
    var to: Bytes?
    var recordsMax: Int
}

struct ClusterRecords {
    var records: [(key: Bytes, record: MigrationRecord)]
    /// Where what was left out begins.
    var next: Bytes?
}

/// What a leader has asked of former owners.
struct ClusterCopies {
    struct Chunk {
        var shard: ShardID
        var cursor: Bytes
        var asked: Instant
        /// The cursor moves when it is applied.
        var isLogged = false
    }

    /// Operations on one key, in their order, that wait for what the former owner has of it.
    struct Fetch {
        var shard: ShardID
        var epoch: Epoch
        var key: Bytes
        var asked: Instant
        var deadline: Instant
        var operations: [(bytes: Bytes, waiter: Waiter)]
    }

    static let answerWait = Nanoseconds.milliseconds(500)
    static let operationWait = Nanoseconds.seconds(3)

    var chunks: [Chunk] = []
    var fetches: [Fetch] = []
    /// For look-up only.
    var heldUntil: [ShardID: Instant] = [:]
    /// Which replica of the former owner is asked.
    var turn = 0
}

extension HostedReplica {
    // MARK: Requests

    func take(_ operation: ClientOperation, _ waiter: Waiter) {
        let isLeased =
            !operation.code.isWrite && !operation.flags.contains(.quorumRead)
            && core.canServeReads(at: node.now)
        guard isLeased || core.canPropose else { return answerNotLeader(waiter) }
        if let number = operation.number, !number.isFor(core.term) {
            return answerNotLeader(waiter)
        }
        var waiter = waiter
        if !operation.code.isWrite,
            let event = node.unconfirmed.ask(group, key: operation.key, isLeased: isLeased, &waiter)
        {
            step(event)
        }
        do throws(DatabaseError) {
            let owned = try store.state.owned(operation.shard, operation.epoch)
            guard owned.shard.range.contains(operation.key) else {
                throw DatabaseError(.staleEpoch, "the key is not in the shard")
            }
            if waitsForFormerOwner(operation, owned, waiter) { return }
            let hash = stableHash(operation.key)
            guard !operation.code.isWrite else {
                return try enqueue(operation.bytes, hash, waiter)
            }
            switch requests.read(operation.bytes, keyHash: hash, presentBytes: 0, waiter) {
            case .now:
                node.answer(waiter, error: nil, sequencer: store.found(Bytes(operation.key)))
            case .taken: break
            case .full: throw DatabaseError(.unavailable, "too many answers are on their way")
            }
        } catch {
            node.answer(waiter, error: error)
        }
    }

    /// `keyHash`: nil for a controller's command.
    func enqueue(
        _ operation: UnsafeRawBufferPointer, _ keyHash: UInt64?, _ waiter: Waiter
    ) throws(DatabaseError) {
        guard requests.write(operation, keyHash: keyHash, waiter) else {
            throw DatabaseError(.overloaded, "too many bytes wait")
        }
    }

    private func enqueue(_ operation: Bytes, _ keyHash: UInt64?) {
        operation.withUnsafeBytes { bytes in
            _ = requests.write(bytes, keyHash: keyHash, .noOne)
        }
    }

    // MARK: Copies

    func continueCopies() {
        guard isLeader, core.canPropose, !isFailed else { return }
        let now = node.now
        expireFetches(now)
        for owned in store.state.shards.elements {
            guard case .importing(.group(let source), _, let cursor?) = owned.phase else {
                continue
            }
            let id = owned.shard.id
            if let place = copies.chunks.firstIndex(where: { $0.shard == id }) {
                let chunk = copies.chunks[place]
                let isSilent = now - chunk.asked >= ClusterCopies.answerWait
                guard chunk.cursor != cursor || isSilent else { continue }
                if isSilent, !chunk.isLogged { copies.turn += 1 }
                copies.chunks.remove(at: place)
            }
            // Slowly, so that there is time for requests meanwhile.
            guard now >= copies.heldUntil[id] ?? .origin, node.goesOnCopying else { continue }
            copies.chunks.append(ClusterCopies.Chunk(shard: id, cursor: cursor, asked: now))
            let question = ClusterQuestion(
                source: source, shard: id, epoch: owned.shard.epoch, from: cursor, to: nil,
                recordsMax: 2)
            ask(question) { [unowned self] in install($0, question) }
        }
    }

    func holdCopy(of shard: ShardID) {
        copies.heldUntil[shard] = node.now + NodeCommand.holdTime
    }

    var copyReports: [CopyReport] {
        guard isLeader, core.canPropose, !isFailed else { return [] }
        return store.state.shards.elements.compactMap { owned in
            guard case .importing(_, _, let cursor) = owned.phase else { return nil }
            let bytes = cursor.map { UInt64($0.first ?? 0) } ?? 1_000
            return CopyReport(
                shard: owned.shard.id, epoch: owned.shard.epoch, isWhole: cursor == nil,
                bytes: bytes, records: bytes, isThrottled: false)
        }
    }

    /// One replica of the former owner after the other, until one answers.
    private func ask(
        _ question: ClusterQuestion, _ completion: @escaping (ClusterRecords) -> Void
    ) {
        let places = node.map.groups[question.source]?.placements ?? []
        guard !places.isEmpty,
            let target = node.cluster.node(places[copies.turn % places.count].node)
        else {
            copies.turn += 1
            return
        }
        let asker = node
        let life = asker.process.life
        let cluster = asker.cluster
        cluster.post(from: asker.process, to: target.process) {
            guard let answer = target.replicas[question.source]?.answer(question) else { return }
            cluster.post(from: target.process, to: asker.process) { [weak self] in
                guard let self, asker.process.life == life, !isFailed else { return }
                completion(answer)
            }
        }
    }

    /// From what lies behind the fence.
    private func answer(_ question: ClusterQuestion) -> ClusterRecords? {
        guard !isFailed, let held = try? store.state.readable(question.shard, question.epoch),
            case .fenced = held.phase
        else { return nil }
        let keys = store.sortedKeys(
            in: KeyRange(start: question.from, end: question.to ?? held.shard.range.end))
        let taken = keys.prefix(question.recordsMax).map { (key: $0, record: store.records[$0]!) }
        return ClusterRecords(
            records: taken, next: keys.count > taken.count ? keys[taken.count] : nil)
    }

    private func install(_ answer: ClusterRecords, _ question: ClusterQuestion) {
        guard core.canPropose,
            let place = copies.chunks.firstIndex(where: {
                $0.shard == question.shard && $0.cursor == question.from && !$0.isLogged
            }), let owned = try? store.state.owned(question.shard, question.epoch),
            case .importing(_, _, let cursor?) = owned.phase, cursor == question.from
        else { return }
        for (key, record) in answer.records { enqueue(record, of: key, in: owned) }
        let advance = ShardCommand.advance(
            question.shard, question.epoch, from: question.from, to: answer.next)
        enqueue(MigrationSimulation.bytes(of: .shard(advance)), nil)
        copies.chunks[place].isLogged = true
        copies.chunks[place].asked = node.now
    }

    private func enqueue(_ record: MigrationRecord, of key: Bytes, in owned: OwnedShard) {
        let bytes = MigrationSimulation.importOperation(
            owned.shard.id, owned.shard.epoch, key, record)
        enqueue(bytes, key.withUnsafeBytes { stableHash($0) })
    }

    // MARK: Operations that depend on the former owner

    /// Whatever comes for a key that is being fetched waits behind it, so that the order stays.
    private func waitsForFormerOwner(
        _ operation: ClientOperation, _ owned: OwnedShard, _ waiter: Waiter
    ) -> Bool {
        guard owned.phase != .owned || !copies.fetches.isEmpty,
            !operation.flags.contains(.previousImported)
        else { return false }
        let key = Bytes(operation.key)
        let waiting = (bytes: Bytes(operation.bytes), waiter: waiter)
        let place = copies.fetches.firstIndex {
            $0.shard == operation.shard && $0.key == key
        }
        if let place {
            copies.fetches[place].operations.append(waiting)
            return true
        }
        guard case .importing(.group(let source), _, .some) = owned.phase,
            operation.dependsOnPrevious,
            !owned.isNewest(store.records[key]?.version, operation.key)
        else { return false }
        let now = node.now
        let fetch = ClusterCopies.Fetch(
            shard: owned.shard.id, epoch: owned.shard.epoch, key: key, asked: now,
            deadline: now + ClusterCopies.operationWait, operations: [waiting])
        copies.fetches.append(fetch)
        node.cluster.report.fetches += 1
        ask(fetch, of: source)
        return true
    }

    private func ask(_ fetch: ClusterCopies.Fetch, of source: GroupID) {
        let question = ClusterQuestion(
            source: source, shard: fetch.shard, epoch: fetch.epoch, from: fetch.key,
            to: fetch.key + [0], recordsMax: 1)
        ask(question) { [unowned self] in resume(fetch, $0.records.first?.record) }
    }

    /// The former owner has spoken: its record is logged in front of the operations.
    private func resume(_ asked: ClusterCopies.Fetch, _ record: MigrationRecord?) {
        let place = copies.fetches.firstIndex {
            $0.shard == asked.shard && $0.epoch == asked.epoch && $0.key == asked.key
        }
        guard let place else { return }
        let fetch = copies.fetches.remove(at: place)
        guard core.canPropose, let owned = try? store.state.owned(fetch.shard, fetch.epoch) else {
            for (_, waiter) in fetch.operations { answerNotLeader(waiter) }
            return
        }
        if let record { enqueue(record, of: fetch.key, in: owned) }
        for (bytes, waiter) in fetch.operations {
            var marked = bytes
            marked[ClientOperation.flagsOffset] |= OperationFlags.previousImported.lowByte
            node.carryOut(marked, waiter)
        }
    }

    private func expireFetches(_ now: Instant) {
        let expired = copies.fetches.filter { $0.deadline <= now }
        copies.fetches.removeAll { $0.deadline <= now }
        for (_, waiter) in expired.flatMap(\.operations) {
            node.answer(
                waiter, error: DatabaseError(.unavailable, "the former owner does not answer"))
        }
        for place in copies.fetches.indices
        where now - copies.fetches[place].asked >= ClusterCopies.answerWait {
            copies.fetches[place].asked = now
            copies.turn += 1
            let fetch = copies.fetches[place]
            guard case .importing(.group(let source), _, _) = store.state.shards[fetch.shard]?.phase
            else { continue }
            ask(fetch, of: source)
        }
    }

    /// None of what waits here was logged.
    func abandonCopies() {
        let fetches = copies.fetches
        copies = ClusterCopies()
        for (_, waiter) in fetches.flatMap(\.operations) { answerNotLeader(waiter) }
    }
}
