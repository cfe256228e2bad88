// A transaction is applied in one go. Thousands of slow look-ups in it would hold the loop for longer than a lease, on
// every replica at once: so they are made beforehand, between the other work of the loop.

import KVBase
import NodeCore
import ReplicationCore
import ShardCore
import StorageAPI

extension GroupReplica {
    /// Look-ups are being made, and come to an end by themselves.
    var isFetching: Bool {
        backlog.entries.contains(where: \.isLargeTransaction) && !isFailed && !isInstallingSnapshot
            && !store.engine.isHeldUp
    }

    /// Looks up what the first entry of the backlog needs, as far as the turn has time. False: there is more to do.
    func fetchRecords() -> Bool {
        if backlog.fetched == nil {
            let entry = backlog.entries[0]
            let hasTime = entry.withLargeTransaction { transaction in
                guard context.now <= context.shares.fetching.end(from: context.now) else {
                    return false
                }
                if !isReadQuickly(transaction) {
                    backlog.fetched = store.recordsToFetch(for: transaction)
                }
                return true
            }
            if hasTime == false { return false }
        }
        guard var fetched = backlog.fetched.take() else { return true }
        let end = context.shares.fetching.end(from: context.now)
        while !fetched.wanted.isEmpty, context.now <= end { fetchRound(&fetched, until: end) }
        backlog.fetched = fetched
        return fetched.wanted.isEmpty
    }

    /// Whether all its look-ups fit in a turn, going by a sample: to fetch records that are in memory costs a quarter of
    /// the throughput.
    private func isReadQuickly(_ transaction: Transaction) -> Bool {
        // Recent writes leave the memory when it ends, which may be right after the sample.
        guard !disk.schedule.isUnderWay else { return false }
        // There each operation looks at its record, however often they name the same: the sample has it once.
        guard store.imports.isEmpty else { return false }
        let oneIn: UInt64 = 16
        var sample = transaction
        sample.operations = transaction.operations.filter { _ in context.random.chance(1, in: oneIn)
        }
        sample.watched = transaction.watched.filter { _ in context.random.chance(1, in: oneIn) }
        let keys = store.recordsToFetch(for: sample).wanted
        let end = context.now + Nanoseconds(TurnShares.engineShare.count / oneIn)
        return keys.allSatisfy { key in
            _ = try? store.engine.value(of: key)
            return context.now <= end
        }
    }

    private func fetchRound(_ fetched: inout FetchedRecords, until end: Instant) {
        var count = node.intake.readAheadCount(of: store.engine)
        if store.engine.wantsReadAhead {
            var wanted = WantedKeys()
            var budget = ReadAheadBudget(keys: count)
            for key in fetched.wanted {
                key.withUnsafeBytes { wanted.add($0) }
                guard wanted.endPart(if: { budget.admit(keys: $0, bytes: $1) }) else { break }
            }
            count = wanted.count
            node.intake.readAhead(wanted, in: store.engine)
        }
        for _ in 0..<count {
            fetched.findNext { try store.engine.value(of: $0) }
            if fetched.wanted.isEmpty || context.now > end { return }
        }
    }
}
