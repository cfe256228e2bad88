// Which entries a full cache gives up.

import KVBase
import SecurityCore
import Testing

@Suite struct FairCacheTests {
    private var cache = FairCache<String, Int, Int>(limit: 100)

    private mutating func insert(_ keys: Range<Int>, as user: String) {
        for key in keys { cache.insert(-key, for: key, as: user) }
    }

    private func kept(_ keys: Range<Int>) -> [Int] { keys.filter { cache[$0] == -$0 } }

    @Test mutating func oneUserKeepsWhatItUsedLast() {
        insert(0..<100, as: "a")
        let used = cache.use(1, as: "a")
        insert(100..<110, as: "a")
        #expect(used == -1 && kept(0..<110) == [1] + (11..<110))
    }

    @Test mutating func aFloodLeavesOthersTheirShare() {
        insert(0..<10, as: "small")
        insert(10..<90, as: "large")
        insert(1_000..<2_000, as: "flood")
        #expect(kept(0..<10).count == 10)
        #expect(kept(10..<90).count == 40 && kept(1_000..<2_000) == Array(1_950..<2_000))
    }

    @Test mutating func idleUsersLeaveAnActiveOneHalfOfTheLimit() {
        for user in 0..<10 { insert(10 * user..<10 * user + 10, as: "idle \(user)") }
        insert(1_000..<2_000, as: "active")
        #expect(kept(1_000..<2_000).count == 50)
        #expect(kept(0..<100) == (0..<100).filter { $0 % 10 >= 5 })
    }

    @Test mutating func anEntryStaysUntilItsLastUserLosesIt() {
        insert(0..<1, as: "flood")
        cache.insert(7, for: 0, as: "small")
        insert(1..<1_000, as: "flood")
        #expect(kept(0..<2) == [0])
    }

    @Test(arguments: 0..<5 as Range<UInt64>) mutating func theLimitAlwaysHolds(seed: UInt64) {
        var random = SeededRandom(seed: seed)
        func weight(_ key: Int) -> Int { 1 + key % 7 * (key % 5) }
        for _ in 0..<1_000 {
            let key = Int(random.below(60))
            cache.insert(-key, for: key, weight: weight(key), as: "\(random.below(12))")
            #expect(kept(0..<60).reduce(0) { $0 + weight($1) } <= 100)
        }
    }
}
