// Neither the pages nor the cursors of a scan depend on keys that its user may not read.

import KVBase
import ShardCore
import Testing

@testable import RedisCommands
@testable import RouterCore

@Suite struct HiddenKeyScanTests {
    private typealias World = ScanPageTests.World

    private struct Page: Equatable {
        var keys: [Bytes]
        var cursor: UInt64
    }

    /// Readable keys end with `!`. With `prefixes` of `[[]]`, that is the rule `*!`.
    private func page(at cursor: UInt64, in world: World, prefixes: [Bytes]) throws -> Page {
        var page = try #require(
            ScanPage(table: [], cursor: cursor, count: 3, cursors: nil, formatVersion: .highest)
                as ScanPage?)
        while true {
            switch page.next() {
            case .ask(let query):
                let (records, hasMore) = world.answer(query)
                page.receive(records, hasMore: hasMore, prefixes: prefixes) { key in
                    key.last == UInt8(ascii: "!") && prefixes.contains { key.starts(with: $0) }
                }
            case .answer(let records, let next): return Page(keys: records.map(\.key), cursor: next)
            }
        }
    }

    @Test(arguments: [[""], ["a", "token:m"]])
    func aForgedCursorDoesNotShowWhereAHiddenKeySorts(prefixes: [String]) throws {
        let prefixes = prefixes.map { Bytes($0.utf8) }
        let own = ["token:m1!", "token:m2!"].map { Bytes($0.utf8) }
        var forged = ScanCursor(at: .highest)
        for step in [ScanCursor.Step.byte(UInt8(ascii: "t")), .shared(6), .byte(UInt8(ascii: "2"))]
        {
            let fits = forged.append(step)
            try #require(fits)
        }
        let alone = try page(at: forged.number, in: World(own), prefixes: prefixes)
        for hidden in ["token:aaa", "token:m1a", "token:m0zz", "token:zzz"] {
            let world = World([Bytes(hidden.utf8)] + own)
            #expect(
                try page(at: forged.number, in: world, prefixes: prefixes) == alone, "\(hidden)")
        }
        #expect(alone.keys == [own[1]])
    }

    @Test(arguments: ScanPageTests.Keys.allCases)
    func aScanReturnsEveryReadableKeyOnce(kind: ScanPageTests.Keys) throws {
        var random = SeededRandom(seed: 1)
        let world = World(
            (0..<150).map { kind.make(&random) + ($0 % 4 == 0 ? [UInt8(ascii: "!")] : []) })
        var (found, cursor) = ([Bytes](), UInt64(0))
        repeat {
            let next = try page(at: cursor, in: world, prefixes: [[]])
            (found, cursor) = (found + next.keys, next.cursor)
        } while cursor != 0 && found.count <= world.keys.count
        #expect(found == world.keys.filter { $0.last == UInt8(ascii: "!") })
    }
}
