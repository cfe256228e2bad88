// Which stored scripts a new one evicts.

import KVBase
import Testing

@testable import LeaderCommands

@Suite struct ScriptIndexTests {
    private var index = ScriptIndex(digests: [], users: [])
    private var count = 0

    /// Loads further scripts, which are numbered from 0, and then reads the index back from its records.
    private mutating func load(_ added: Int, as user: String) {
        for number in count..<count + added {
            _ = index.append(
                Bytes(repeating: 0x30, count: 35) + "\(10_000 + number)".utf8, of: user)
        }
        count += added
        index = ScriptIndex(digests: index.encodedDigests, users: index.encodedUsers ?? [])
    }

    private var kept: [Int] {
        index.digests.map { Int(String(decoding: $0, as: UTF8.self))! - 10_000 }
    }

    @Test(arguments: ["", "shop"]) mutating func oneUserKeepsTheNewest(user: String) {
        load(1_030, as: user)
        #expect(kept == Array(6..<1_030) && (index.encodedUsers == nil) == user.isEmpty)
    }

    @Test mutating func aFloodEvictsOnlyItsOwnScripts() {
        load(2, as: "")
        load(3, as: "shop")
        load(1_030, as: "flood")
        #expect(kept == Array(0..<5) + (11..<1_035))
    }

    @Test mutating func olderScriptsFitTheReserve() {
        for user in ["a", "b", "c"] { load(200, as: user) }
        load(1_024, as: "flood")
        #expect(kept.count == 1_536 && kept.suffix(1_024) == Array(600..<1_624)[...])
    }
}
