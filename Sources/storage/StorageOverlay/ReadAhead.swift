import KVBase
import StorageAPI
import Threads

/// Has helper threads look keys up just before the engine's owner thread reads them, in batches called rounds. Its
/// results always match the engine: a round gets only keys without recent writes, and drops any key that is written
/// later.
final class ReadAhead {
    /// The most lookups of later keys that the owner thread does while a helper is still reading the key that it needs.
    /// The limit bounds the length of the event loop turn.
    private static let laterKeysMax = 4

    @exclusivity(unchecked) private(set) var policy: ReadAheadPolicy
    private let helpers: Helpers
    private let base: any BaseStore
    @exclusivity(unchecked) private var last: (round: ReadRound, threads: Int)?
    /// The longest lookup of the current round.
    private var longest = Nanoseconds.zero

    init(_ helpers: Helpers, in base: any BaseStore) {
        (self.helpers, self.base) = (helpers, base)
        policy = ReadAheadPolicy(processors: helpers.processors)
    }

    /// Ends the last batch of parallel lookups, and starts one for the `wanted` keys that are neither in `recent` nor
    /// cached, if that pays. Returns the number of lookups that it has queued.
    func begin(_ wanted: WantedKeys, below recent: RecentLayers, _ cache: RecordCache?) -> Int {
        let former = last?.round
        endRound()
        policy.didGather()
        let lacking = Self.keys(of: wanted, unlessIn: recent, cache)
        let threads = min(policy.threads(for: lacking.count), helpers.countMax + 1)
        guard threads > 1 else { return 0 }
        let round = ReadRound(lacking, of: wanted, after: former)
        (last, longest) = ((round, threads), .zero)
        helpers.offer(to: threads - 1) { [base, weak round] in
            guard let round, round.hasMore else { return }
            // If this helper cannot open a reader, the other threads do its lookups.
            try? base.withOtherReader { while round.lookUpNext(in: $0) {} }
        }
        return round.count
    }

    /// Returns the wanted keys that are neither in `recent` nor cached. It prefetches memory for
    /// all keys before it examines any.
    private static func keys(
        of wanted: WantedKeys, unlessIn recent: RecentLayers, _ cache: RecordCache?
    ) -> [ReadRound.Key] {
        let all = (0..<wanted.count).map { index in
            wanted.withKey(at: index) { bytes in
                let key = HashedKey(bytes)
                recent.prefetch(key)
                cache?.prefetch(bytes)
                return (place: index, hash: key.hash)
            }
        }
        return all.filter { index, hash in
            wanted.withKey(at: index) { bytes in
                guard case .unknown = recent.find(HashedKey(bytes, hash: hash)) else {
                    return false
                }
                return cache?.peek(bytes) == nil
            }
        }
    }

    /// Removes and returns the read-ahead result for `key`. If a helper is still reading the key, it may first do other
    /// lookups, or wait. Nil means that the owner thread must look the key up itself.
    func take(_ key: HashedKey) -> SharedLookUp.Finding? {
        guard let round = last?.round, let lookUp = round.lookUp(of: key) else { return nil }
        var laterKeys = 0
        while laterKeys < Self.laterKeysMax, lookUp.isUnderWay, round.lookUpNext(in: base) {
            laterKeys += 1
        }
        if policy.waitsForHelpers { lookUp.wait() }
        guard let finding = lookUp.take() else { return nil }
        didLookUp(taking: finding.time)
        return finding
    }

    func didLookUp(taking time: Nanoseconds) {
        policy.didLookUp(taking: time)
        longest = max(longest, time)
    }

    /// Drops the results for keys that an applied batch has changed.
    func follow(_ batch: EngineBatch) {
        guard let round = last?.round else { return }
        // Without a next round, nothing else would free this one's memory.
        guard policy.isWanted else { return endRound() }
        batch.forEachOperation { operation in
            switch operation {
            case .put(let key, _), .delete(let key): _ = round.lookUp(of: HashedKey(key))?.take()
            case .deleteRange: endRound()
            }
        }
    }

    /// Ends read-ahead, after which no helper reads the store. It also waits for helpers that are working for other
    /// engines.
    func close() {
        endRound()
        helpers.withdrawAll()
    }

    /// Ends the current round, and drops its results.
    func endRound() {
        guard let (round, threads) = last.take() else { return }
        round.end()
        policy.didShare(among: threads, longestLookUp: longest)
    }
}
