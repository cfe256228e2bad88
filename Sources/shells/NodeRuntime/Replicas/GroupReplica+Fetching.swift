// A transaction is applied in one go. Thousands of slow look-ups in it would hold the loop for longer than a lease, on
// every replica at once: so they are made beforehand, between the other work of the loop.

import KVBase
import NodeCore
import StorageAPI

extension GroupReplica {
    /// Looks up what the first entry of the backlog needs, as far as the turn has time. False: there is more to do.
    func fetchRecords() -> Bool {
        guard var fetched = backlog.fetched.take() ?? store.recordsToFetch(for: backlog.entries[0])
        else { return true }
        let end = node.shares.fetching.end(from: node.now)
        while !fetched.wanted.isEmpty, node.now <= end { fetchRound(&fetched, until: end) }
        backlog.fetched = fetched
        return fetched.wanted.isEmpty
    }

    private func fetchRound(_ fetched: inout FetchedRecords, until end: Instant) {
        if store.engine.wantsReadAhead {
            var wanted = WantedKeys()
            for key in fetched.wanted.prefix(node.readAheadCount) { wanted.add([key]) }
            node.readAhead(wanted, in: store.engine)
        }
        let until = node.timeToUseReadAhead(before: end)
        for key in fetched.wanted.prefix(node.readAheadCount) {
            do throws(DatabaseError) {
                fetched.didFind(try store.engine.value(of: key))
            } catch {
                // Applying meets the error too, and knows what to do about it.
                fetched.giveUp()
            }
            if fetched.wanted.isEmpty || node.now > until { return }
        }
    }
}
