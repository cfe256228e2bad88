// Reply order and patterns.

import KVBase
import Testing

@testable import RouterCore

@Suite struct ReplyRingTests {
    /// Finishes slots in any order, as a session does, and watches what comes out.
    @Test(arguments: 1...20 as ClosedRange<UInt64>)
    func repliesComeOutInOrder(seed: UInt64) {
        var random = SeededRandom(seed: seed)
        var ring = ReplyRing()
        var stash: [UInt32] = []
        var waiting: [UInt32] = []
        var output: [UInt32] = []
        for _ in 0..<3_000 {
            if waiting.isEmpty || (random.chance(1, in: 2) && ring.count < 100) {
                waiting.append(ring.open(kind: 1, now: .origin))
                continue
            }
            let serial = waiting.remove(at: Int(random.below(UInt64(waiting.count))))
            #expect(ring[serial].kind == 1)
            guard ring.isHead(serial) else {
                ring.stash(serial, stash.count..<stash.count + 1)
                stash.append(serial)
                continue
            }
            output.append(serial)
            ring.popHead()
            while let range = ring.popStashedHead() { output.append(stash[range.lowerBound]) }
            if ring.stashedCount == 0 { stash = [] }
        }
        #expect(output == Array(0..<UInt32(output.count)), "seed \(seed)")
        #expect(ring.count == waiting.count + ring.stashedCount)
    }

    /// An answer that comes late must not meet another command.
    @Test func slotsThatAreTakenBackLeaveNoSerialToOthers() {
        var ring = ReplyRing()
        let first = ring.open(kind: 1, weight: 5, now: .origin)
        let second = ring.open(kind: 1, weight: 5, now: .origin)
        ring.stash(second, 0..<1)
        ring.removeAll()
        #expect(ring.isEmpty && ring.weight == 0 && ring.stashedCount == 0)
        let third = ring.open(kind: 1, now: .origin)
        #expect(third != first && third != second && ring.isHead(third))
    }

    @Test(arguments: [
        ("*", "", true), ("*", "abc", true), ("a*c", "abbc", true), ("a*c", "abbd", false),
        ("a?c", "abc", true), ("a?c", "ac", false), ("[a-c]x", "bx", true),
        ("[a-c]x", "dx", false), ("[^a-c]x", "dx", true), ("[^a-c]x", "ax", false),
        ("\\*", "*", true), ("\\*", "a", false), ("[\\]]", "]", true),
        ("h[ae]llo*", "hallo!", true),
        ("", "", true), ("", "a", false), ("**a**", "bab", true), ("a*b*c", "axbxbxc", true),
        ("[c-a]", "b", true), ("[ab", "a", true),
    ])
    func patternsMatchAsInRedis(pattern: String, text: String, isMatch: Bool) {
        #expect(GlobPattern(Bytes(pattern.utf8)).matches(Bytes(text.utf8)) == isMatch)
    }

    @Test func aPatternOfManyStarsTakesNoExponentialTime() {
        let pattern = GlobPattern(Bytes(String(repeating: "a*", count: 200).utf8) + [0x62])
        #expect(!pattern.matches(Bytes(repeating: 0x61, count: 5_000)))
    }
}
