import Glibc
import KVBase
import ObjectStore
import Synchronization
import Testing

@Suite struct RequestPoolTests {
    @Test(arguments: [(Int.max, 8), (3, 3), (1, 1)])
    func requestsOverlapUpToTheLimitAndResultsKeepTheirOrder(atOnce: Int, expected: Int) throws {
        let counts = Mutex((running: 0, peak: 0))
        let end = time(nil) + 60
        var results: [Int] = []
        try RequestPool(width: 8).forEach(Array(0..<100), atOnce: atOnce) { item in
            counts.withLock { $0 = ($0.running + 1, max($0.peak, $0.running + 1)) }
            while counts.withLock({ $0.peak }) < expected, time(nil) < end { usleep(100) }
            counts.withLock { $0.running -= 1 }
            return -item
        } consume: { (_, result) throws(DatabaseError) in
            results.append(try result.get())
        }
        let peak = counts.withLock { $0.peak }
        #expect(peak == expected)
        #expect(results == (0..<100).map { -$0 })
    }

    @Test func aFailureStopsWithinTheWindow() {
        let started = Mutex(0)
        let error = #expect(throws: DatabaseError.self) {
            try RequestPool(width: 8).forEach(Array(0..<1_000), atOnce: 5) {
                (item) throws(DatabaseError) in
                started.withLock { $0 += 1 }
                if item == 10 { throw DatabaseError(.refused, "denied") }
            } consume: { (_, result) throws(DatabaseError) in
                try result.get()
            }
        }
        let count = started.withLock { $0 }
        #expect(error?.code == .refused && (11...15).contains(count))
    }

    @Test func aCallThatGetsNoThreadRunsOnItsOwn() throws {
        let pool = RequestPool(width: 2)
        let caller = pthread_self()
        func inline(depth: Int) throws(DatabaseError) -> [Bool] {
            var found: [Bool] = []
            try pool.forEach([0, 1]) { _ in
                pthread_self() == caller
            } consume: { (item, result) throws(DatabaseError) in
                guard item == 0 else { return }
                found = [try result.get()]
                if depth > 1 { found += try inline(depth: depth - 1) }
            }
            return found
        }
        #expect(try inline(depth: 3) == [false, false, true])
        #expect(try inline(depth: 1) == [false], "the threads were returned")
    }
}
