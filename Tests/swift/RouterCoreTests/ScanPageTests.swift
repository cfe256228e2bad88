// Scans page by page, each from the cursor of the one before: over keys of many kinds, at rest
// and while records come and go.

import KVBase
import ShardCore
import Testing

@testable import RedisCommands
@testable import RouterCore

@Suite struct ScanPageTests {
    enum Keys: CaseIterable {
        case short, numbered, families, paths, times, binary, longAlike, nested

        func make(_ random: inout SeededRandom) -> Bytes {
            let number = random.below(3_000)
            func text(_ width: Int, _ number: UInt64) -> String {
                let digits = String(number)
                return String(repeating: "0", count: max(0, width - digits.count)) + digits
            }
            switch self {
            case .short: return (0..<random.below(4)).map { _ in UInt8(0x61 + random.below(8)) }
            case .numbered: return Bytes("customer:profile:\(text(12, number))".utf8)
            case .families:
                let family = ["order:", "session:", "user:", "userdata:"][Int(random.below(4))]
                return Bytes((family + text(10, number)).utf8)
            case .paths:
                let names = ["home", "usr", "var", "lib", "log", "Sources", "Tests", "a", "index"]
                let depth = 1 + random.below(6)
                return Bytes(
                    (0..<depth).map { _ in "/" + names[Int(random.below(UInt64(names.count)))] }
                        .joined().utf8)
            case .times:
                return Bytes("2024-01-\(text(2, 1 + number % 28))T\(text(2, number % 24)):00Z".utf8)
            case .binary: return withUnsafeBytes(of: (number * 977).bigEndian) { Bytes($0) }
            case .longAlike:
                return Bytes(repeating: 0x78, count: 100) + Bytes(text(5, number).utf8)
            case .nested: return Bytes(repeating: 0x61, count: Int(random.below(60)))
            }
        }
    }

    /// The sorted records of a table.
    struct World {
        var keys: [Bytes]

        init(_ keys: some Sequence<Bytes>) {
            self.keys = Set(keys).sorted { compareBytes($0, $1) < 0 }
        }

        func answer(_ query: ListWalk.Query) -> (records: [ListedRecord], hasMore: Bool) {
            var start = position(of: query.from)
            if query.isFromExclusive, start < keys.count, keys[start] == query.from { start += 1 }
            let found = keys[start...].prefix(query.limit)
            return (
                found.map { ListedRecord(key: $0, value: [], sequencer: .zero) },
                found.count < keys.count - start
            )
        }

        mutating func insert(_ key: Bytes) {
            let index = position(of: key)
            if index == keys.count || keys[index] != key { keys.insert(key, at: index) }
        }

        /// Of the first key that is not below `key`.
        private func position(of key: Bytes) -> Int {
            var low = 0
            var high = keys.count
            while low < high {
                let middle = (low + high) / 2
                if compareBytes(keys[middle], key) < 0 { low = middle + 1 } else { high = middle }
            }
            return low
        }
    }

    struct Outcome {
        var keys: [Bytes] = []
        var pages = 0
        var questions = 0
        var largestPage = 0
        /// Cursors that are no places.
        var remembered: [UInt64] = []
    }

    /// Scans to the end; `change` may change the records between any two questions.
    private func scan(
        _ world: inout World, count: Int, _ change: (inout World) -> Void = { _ in }
    ) -> Outcome? {
        var outcome = Outcome()
        var cursors = CursorTable(seed: 1)
        var cursor: UInt64 = 0
        repeat {
            guard
                var page = ScanPage(
                    table: [], cursor: cursor, count: count, cursors: cursors,
                    formatVersion: .highest)
            else {
                Issue.record("cursor \(cursor) is refused")
                return nil
            }
            steps: while true {
                switch page.next(&cursors) {
                case .ask(let query):
                    outcome.questions += 1
                    change(&world)
                    let (records, hasMore) = world.answer(query)
                    page.receive(records, hasMore: hasMore)
                case .answer(let records, let next):
                    outcome.keys += records.map(\.key)
                    outcome.largestPage = max(outcome.largestPage, records.count)
                    cursor = next
                    break steps
                }
            }
            #expect(cursor < 100_000_000_000_000)
            if cursor != 0, !ScanCursor.numbers.contains(cursor) {
                outcome.remembered.append(cursor)
            }
            outcome.pages += 1
        } while cursor != 0 && outcome.pages < 5_000
        #expect(cursor == 0)
        return outcome
    }

    @Test(arguments: Keys.allCases, 1...3 as ClosedRange<UInt64>)
    func aTableAtRestIsSeenOnceInOrder(kind: Keys, seed: UInt64) throws {
        var random = SeededRandom(seed: seed)
        var world = World((0..<random.below(200)).map { _ in kind.make(&random) })
        for count in [1, 10, 60] {
            let outcome = scan(&world, count: count)
            let found = try #require(outcome)
            #expect(found.keys == world.keys, "count \(count)")
            #expect(found.remembered.isEmpty, "count \(count)")
        }
    }

    @Test(arguments: Keys.allCases, 1...3 as ClosedRange<UInt64>)
    func whatStaysIsSeenWhileOthersComeAndGo(kind: Keys, seed: UInt64) throws {
        var random = SeededRandom(seed: seed)
        let first = World((0..<200).map { _ in kind.make(&random) }).keys
        let staying = Set(first.filter { _ in random.chance(1, in: 4) })
        var world = World(first)
        var changes = 0
        let outcome = scan(&world, count: Int(1 + random.below(40))) { world in
            // At rest at last, or a scan might have no end.
            changes += 1
            guard changes < 200 else { return }
            // Whole neighbourhoods go, so that what was first of its kind changes.
            let index = Int(random.below(UInt64(max(1, world.keys.count))))
            let end = min(world.keys.count, index + Int(random.below(12)))
            world.keys.replaceSubrange(
                index..<end, with: world.keys[index..<end].filter { staying.contains($0) })
            for _ in 0..<random.below(5) {
                world.insert(Keys.allCases[Int(random.below(8))].make(&random))
            }
        }
        let found = try #require(outcome)
        #expect(staying.subtracting(found.keys).isEmpty)
    }

    /// A page costs one question, and a few more when its keys have much in common.
    @Test func questionsAreFew() throws {
        var short = World((0..<1_000).map { Bytes(String($0).utf8) })
        let first = scan(&short, count: 10)
        let few = try #require(first)
        #expect(few.questions == few.pages)
        var long = World(
            (0..<2_000).map { Bytes("\($0 % 2 == 0 ? "order" : "user"):0000\(100_000 + $0)".utf8) })
        let second = scan(&long, count: 10)
        let more = try #require(second)
        #expect(more.questions <= 3 * more.pages + 60)
    }

    @Test func keysThatNoCursorTellsApartMakeOnePage() throws {
        // Each level has two ways, and no number has room for all of them.
        var world = World(
            (0..<128).map { number in
                Bytes((0..<7).map { number >> $0 & 1 == 0 ? "left/" : "right/" }.joined().utf8)
            })
        let outcome = scan(&world, count: 1)
        let found = try #require(outcome)
        #expect(found.keys == world.keys && found.pages < 128)
    }

    /// Of a year with a record for each second no number tells two of the same day apart.
    @Test func pagesThatNoPlaceEndsAreRemembered() throws {
        func two(_ number: Int) -> String { (number < 10 ? "0" : "") + String(number) }
        let days = (0..<336).map { "2026-\(two(1 + $0 / 28))-\(two(1 + $0 % 28))" }
        // A whole year would take minutes; the other days are there with one record.
        let seconds = (0..<7_200).map {
            "2026-05-01T\(two(12 + $0 / 3_600)):\(two($0 / 60 % 60)):\(two($0 % 60))"
        }
        var world = World((days.map { $0 + "T00:00:00" } + seconds).map { Bytes($0.utf8) })
        let outcome = scan(&world, count: 10)
        let found = try #require(outcome)
        #expect(found.keys == world.keys)
        #expect(found.remembered.count > 5 && found.largestPage <= 1_000)
        // Another router does not know them.
        for cursor in found.remembered {
            #expect(!isCursor(cursor, CursorTable(seed: 100_000)))
        }
    }

    @Test func theOldestCursorsAreForgotten() {
        var cursors = CursorTable(seed: 7)
        let first = cursors.remember([1], of: [2])
        #expect(isCursor(first, table: [2], cursors) && !isCursor(first, table: [3], cursors))
        for _ in 1..<65_536 { _ = cursors.remember([1], of: [2]) }
        #expect(isCursor(first, table: [2], cursors))
        let last = cursors.remember([1], of: [2])
        #expect(!isCursor(first, table: [2], cursors) && isCursor(last, table: [2], cursors))
        for _ in 0..<64 { _ = cursors.remember(Bytes(repeating: 1, count: 1 << 20), of: [2]) }
        #expect(!isCursor(last, table: [2], cursors))
    }

    private func isCursor(_ number: UInt64, table: Bytes = [], _ cursors: CursorTable) -> Bool {
        ScanPage(table: table, cursor: number, count: 1, cursors: cursors, formatVersion: .highest)
            != nil
    }

    @Test(arguments: [1, 65_536, 1 << 52 - 1, 1 << 53, 1 << 60, .max] as [UInt64])
    func otherNumbersAreNoCursors(number: UInt64) {
        #expect(!isCursor(number, CursorTable(seed: 7)))
    }

    @Test func aScanContinuesThroughAnUpgradeUnlessItsCursorWasRounded() {
        // The cursor of release 0.5 for the position "ab".
        let long: UInt64 = 1 << 52 + 1 + 2 * 79
        for version in [FormatVersion.lowest, .eighth] {
            #expect(ScanCursor.steps(of: long, at: version) == [.byte(97), .byte(98)])
        }
        #expect(ScanCursor.steps(of: long / 100 * 100, at: .lowest) != nil)
        #expect(ScanCursor.steps(of: long / 100 * 100, at: .eighth) == nil)
        // Such a number can be a cursor that is local to a router of release 0.5.
        #expect(ScanCursor.steps(of: ScanCursor.numbers.lowerBound + 1, at: .lowest) == nil)
    }

    @Test(arguments: [FormatVersion.lowest, .eighth])
    func aCursorKeepsItsSteps(version: FormatVersion) {
        var random = SeededRandom(seed: 1)
        for _ in 0..<500 {
            var cursor = ScanCursor(at: version)
            var steps: [ScanCursor.Step] = []
            while true {
                let step: ScanCursor.Step =
                    switch random.below(8) {
                    case 0: .shared(Int(1 + random.below(10)))
                    case 1: .shared(Int(1 + random.below(100)))
                    case 2: .shared(Int(1 + random.below(1 << 20 - 1)))
                    case 3: .byte(UInt8(random.below(256)))
                    case 4: .byte(UInt8(0x41 + random.below(50)))
                    default: .byte(UInt8(0x30 + random.below(10)))
                    }
                var longer = cursor
                guard longer.append(step) else { break }
                cursor = longer
                steps.append(step)
            }
            #expect(ScanCursor.steps(of: cursor.number, at: version) == steps)
        }
        // Any number leads somewhere or nowhere, and ends no process.
        let range = version == .lowest ? ScanCursor.longNumbers : ScanCursor.numbers
        for _ in 0..<5_000 {
            let number = range.lowerBound + random.below(UInt64(range.count))
            _ = ScanCursor.steps(of: number, at: version)
        }
    }
}
