// What a leader answers for MEMORY USAGE.

import CollectionCore
import KVBase
import LeaderCommands
import Testing
import ValueCore

@Suite struct KeySizeTests {
    private let client = Client()

    private func size(samples: Int) throws -> Int {
        try #require(Int(try client.run("kv.size k \(samples)").dropFirst()))
    }

    /// The key, its record with a flags byte, and all pages but the one that names the key.
    private var storedBytes: Int {
        let pages = client.store.pages.filter { $0.key.number != PageID.keyPageNumber }
        return 2 + client.store.values[Bytes("k".utf8)]!.content.count
            + pages.values.reduce(0) { $0 + $1.count }
    }

    /// `form`: a command whose last argument is the element, and in which `#` stands for its number.
    private func fill(_ form: String, count: Int, bytes: Int) throws {
        for number in 0..<count {
            let command = form.split(separator: " ").map { $0 == "#" ? "\(number)" : $0 }
            let element =
                Bytes("\(100_000 + number)".utf8) + Bytes(repeating: 0x78, count: bytes - 6)
            try client.run(command.joined(separator: " "), [element])
        }
    }

    @Test(
        arguments: ["RPUSH k", "SADD k", "ZADD k #", "HSET k #", "XADD k * f"],
        [(count: 3, bytes: 10), (count: 600, bytes: 30), (count: 60, bytes: 20_000)])
    func everyTypeIsMeasured(form: String, shape: (count: Int, bytes: Int)) throws {
        try fill(form, count: shape.count, bytes: shape.bytes)
        #expect(try size(samples: .max) == storedBytes)
        #expect(abs(try size(samples: 5) - storedBytes) <= storedBytes / 10)
        #expect(storedBytes >= shape.count * shape.bytes)
    }

    @Test func onlyAllSamplesFindOneLargeElement() throws {
        try fill("RPUSH k", count: 1, bytes: 500_000)
        try fill("RPUSH k", count: 500, bytes: 30)
        #expect(try size(samples: 5) < 50_000)
        #expect(client.store.usage.pageReads <= 10)
        #expect(try size(samples: .max) == storedBytes)
    }

    /// The first sample is the middle element.
    @Test func oneLargeElementAmongManySamplesIsNotExtrapolated() throws {
        try fill("RPUSH k", count: 300, bytes: 30)
        try fill("RPUSH k", count: 1, bytes: 900_000)
        try fill("RPUSH k", count: 300, bytes: 30)
        #expect(abs(try size(samples: 100) - storedBytes) <= storedBytes / 100)
    }

    @Test func theDefaultFindsOneLargeElementInASmallCollection() throws {
        try fill("RPUSH k", count: 100, bytes: 30)
        try fill("RPUSH k", count: 1, bytes: 900_000)
        try fill("RPUSH k", count: 500, bytes: 30)
        #expect(try size(samples: SizeSampling.defaultCount) == storedBytes)
    }

    @Test func theDefaultReadsFewLargePages() throws {
        try fill("RPUSH k", count: 40, bytes: 200_000)
        let estimate = try size(samples: SizeSampling.defaultCount)
        #expect(client.store.usage.pageReads <= 12)
        #expect(abs(estimate - storedBytes) <= storedBytes / 100)
    }

    @Test func aCollectionAboveTheBudgetIsExtrapolated() throws {
        try fill("RPUSH k", count: 80, bytes: 500_000)
        #expect(storedBytes > 32 << 20)
        #expect(abs(try size(samples: .max) - storedBytes) <= storedBytes / 100)
    }

    @Test func otherKeysHaveOnlyTheirRecord() throws {
        try client.expect(
            """
            kv.size k 5 => $-1
            SET k hello => +OK
            kv.size k 5 => :7
            EXPIRE k 100 => :1
            kv.size k 5 => :15
            kv.size k 0 => -ERR
            """)
    }
}
