// Small hashes that are to become tables: when a controller is asked, and who waits.

import KVBase
import Testing

@testable import RouterCore

@Suite struct HashGrowthTests {
    private let name = Bytes("user:1".utf8)
    private let error = DatabaseError(.refused, "there are enough tables")
    private var growth = HashGrowth()
    private var now = Instant.origin

    private mutating func note(after milliseconds: UInt64 = 0, isNew: Bool = false) -> Bool {
        now = now + .milliseconds(milliseconds)
        return growth.recordLarge(name, isNew: isNew, now: now)
    }

    private mutating func admits(_ byteCount: Int) -> Bool {
        name.withUnsafeBytes { growth.admits(byteCount, to: $0, now: now) }
    }

    @Test mutating func aHashThatStaysLargeBecomesATable() {
        #expect(note() == false)
        #expect(note(after: 999) == false)
        #expect(note(after: 1) == true)
        #expect(note(after: 5_000) == false)
        #expect(growth.end(name, nil, now: now) == false)
        #expect(note(after: 5_000) == false)
    }

    @Test mutating func soDoesOneThatIsWrittenOn() {
        #expect(admits(1 << 20) == true)
        #expect(note() == false)
        #expect(admits(63 << 10) == true)
        #expect(note() == false)
        #expect(admits(1 << 10) == true)
        #expect(note() == true)
    }

    @Test mutating func whoWritesMuchMeanwhileWaits() {
        #expect(note() == false)
        #expect(admits(256 << 10) == true)
        #expect(admits(1) == false)
        #expect(note() == true)
        #expect(admits(1) == false)
        #expect(growth.end(name, error, now: now) == true)
        #expect(admits(1 << 20) == true)
    }

    @Test mutating func aHashThatWasLargeOnceIsLikeOthersLater() {
        #expect(note() == false)
        now = now + .milliseconds(10_001)
        #expect(admits(1 << 20) == true)
        #expect(note() == false)
    }

    @Test mutating func aRefusalIsSaidOnceAndLastsForSomeTime() {
        #expect(note() == false)
        #expect(note(after: 1_000) == true)
        #expect(growth.end(name, error, now: now) == true)
        #expect(growth.end([1], error, now: now) == false)
        #expect(note(after: 9_999) == false)
        #expect(note(after: 1) == false)
        #expect(note(after: 1_000) == true)
    }

    /// As an object in a cache, which gets its deadline right behind its fields each time.
    @Test mutating func aHashThatIsMadeAnewHasNotBeenLarge() {
        #expect(note(isNew: true) == false)
        #expect(note(after: 5_000, isNew: true) == false)
        #expect(note(after: 999) == false)
        #expect(note(after: 1) == true)
    }

    @Test mutating func thereIsRoomForThoseThatComeLater() {
        for number in 0..<2_000 {
            #expect(growth.recordLarge(Bytes("\(number)".utf8), isNew: false, now: now) == false)
        }
        #expect(note(after: 10_001) == false)
        #expect(note(after: 1_000) == true)
    }

    /// More than are remembered, each written every other second.
    @Test mutating func allOfManyBecomeTables() {
        var names = (0..<3_000).map { Bytes("\($0)".utf8) }
        for _ in 0..<4 {
            names.removeAll { name in
                guard growth.recordLarge(name, isNew: false, now: now) else { return false }
                return !growth.end(name, nil, now: now)
            }
            now = now + .seconds(2)
        }
        #expect(names.isEmpty)
    }
}
