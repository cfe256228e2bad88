// Where look-ups are slow, engines are told beforehand what the next requests and entries will read.

import KVBase
import Metrics
import NodeCore
import QuorumCore
import ReplicationCore
import ShardCore
import StorageAPI

extension NodeServer {
    /// Keys in one round: a few for each thread, so that they end at about the same time.
    var readAheadCount: Int { max(64, 4 * settings.readThreads) }

    /// So many bytes count as a step: a large transaction brings no keys, and is decoded all the same.
    fileprivate static let stepBytes = 4 << 10

    var wantsReadAhead: Bool { disks.contains { $0.wantsReadAhead } }

    /// Until when what was just read ahead may be used, even if that has taken the whole share up to `end`.
    func timeToUseReadAhead(before end: Instant) -> Instant { max(end, now + .milliseconds(2)) }

    func readAhead(_ wanted: WantedKeys, in engine: any StorageEngine) {
        metrics.readsAhead.increment(by: UInt64(engine.readAhead(wanted)))
    }

    /// For the first unread requests of the sessions, in equal parts. Returns for how many of each. After `end` no
    /// second engine begins.
    func readAhead(for sessions: [RouterSession], until end: Instant) -> [Int] {
        var rounds = disks.flatMap(\.allEngines).filter(\.wantsReadAhead).map {
            (engine: $0, wanted: WantedKeys())
        }
        var first: Int?
        var budget = ReadAheadBudget(keys: readAheadCount)
        let counts = sessions.map { session in
            session.unread.look(atMost: readAheadCount / sessions.count) {
                (reader, frame) throws(DatabaseError) in
                guard !budget.isSpent else { return false }
                let before = reader.remaining
                guard let (store, keys) = try keysRead(&reader, isLed: frame.isLed) else {
                    return true
                }
                guard budget.admit(keys, steps: (before - reader.remaining) / Self.stepBytes) else {
                    return false
                }
                if !keys.isEmpty,
                    let place = rounds.firstIndex(where: { $0.engine === store.engine })
                {
                    rounds[place].wanted.add(keys)
                    first = first ?? place
                }
                return true
            }
        }
        if let first { rounds.swapAt(0, first) }
        for (engine, wanted) in rounds {
            readAhead(wanted, in: engine)
            if now > end { break }
        }
        return counts
    }

    /// By the next request; nil when it is for no replica that would take it.
    private func keysRead(
        _ reader: inout ByteReader, isLed: Bool
    ) throws(DatabaseError) -> (ReplicaStore, [Bytes])? {
        guard isLed else {
            let request = try QuorumRequest(from: &reader)
            guard let replica = ranges[request.replica], !replica.isFailed else { return nil }
            return (replica.store, replica.store.keysRead(taking: request))
        }
        _ = try reader.readUInt32()
        let operation = try Operation(from: &reader)
        guard let replica = replicas[operation.group], !replica.isFailed,
            replica.isLeader || operation.flags.contains(.stale)
        else { return nil }
        return (replica.store, replica.store.keysRead(taking: operation))
    }

    /// For the backlog of `replica` from the entry at `place` on, and then for those that apply after it in this turn:
    /// with many groups each has only a write or two.
    func readAhead(from place: Int, of replica: GroupReplica, then others: ArraySlice<GroupReplica>)
    {
        let engine = replica.store.engine
        var wanted = WantedKeys()
        var budget = ReadAheadBudget(keys: readAheadCount)
        replica.gather(from: place, into: &wanted, &budget)
        for other in others.prefix(readAheadCount)
        where other.store.engine === engine && other.backlog.isDue {
            other.gather(from: 0, into: &wanted, &budget)
        }
        readAhead(wanted, in: engine)
    }
}

extension GroupReplica {
    fileprivate func gather(
        from place: Int, into wanted: inout WantedKeys, _ budget: inout ReadAheadBudget
    ) {
        for entry in backlog.entries[place...] {
            guard !budget.isSpent else { return }
            var (keys, steps) = ([Bytes](), 0)
            entry.payload.withUnsafeBytes { payload in
                guard entry.kind == .command, var batch = try? CommandBatch(payload) else { return }
                while steps < batch.count, let step = try? batch.next() {
                    keys += store.keysRead(applying: step, isAwaited: isAwaited)
                    steps += 1
                }
            }
            guard budget.admit(keys, steps: max(steps, entry.payload.count / NodeServer.stepBytes))
            else { return }
            wanted.add(keys)
            backlog.readAheadThrough = entry.index
        }
    }
}
