// Commands on small hashes while they are under way, and in which order they are executed again.

import KVBase
import ShardCore
import Testing

@testable import RouterCore

@Suite struct InFlightHashCommandsTests {
    private var ring = ReplyRing()
    private var kept = InFlightHashCommands()

    /// Opens a slot for a command whose bytes are its slot.
    private mutating func keep(at revision: UInt64 = 1) -> UInt32 {
        let slot = ring.open(kind: 1, now: .origin)
        kept.track(Self.command(slot), for: slot, at: Revision(revision), in: ring)
        return slot
    }

    private static func command(_ slot: UInt32) -> Bytes {
        withUnsafeBytes(of: slot.littleEndian) { Bytes($0) }
    }

    private mutating func answer(_ slot: UInt32) {
        guard ring.isHead(slot) else { return ring.stash(slot, 0..<0) }
        ring.popHead()
        while ring.popStashedHead() != nil {}
    }

    private mutating func takeNext() -> UInt32? {
        guard let next = kept.nextRefused(in: ring) else { return nil }
        #expect(next.command == Self.command(next.slot))
        kept.removeFirst()
        return next.slot
    }

    @Test mutating func whatWasRefusedComesInTheOrderOfTheCommands() {
        let slots = (0..<4).map { _ in keep() }
        kept.refuse(slots[2], by: TableID(7))
        #expect(takeNext() == nil && kept.hasRefused)
        kept.refuse(slots[1], by: TableID(7))
        #expect(takeNext() == nil)
        answer(slots[0])
        #expect(takeNext() == slots[1])
        #expect(takeNext() == slots[2])
        #expect(takeNext() == nil && !kept.hasRefused)
        // Not those that are executed again, but the last one is under way.
        #expect(kept.command(of: slots[3]) == Self.command(slots[3]))
        answer(slots[3])
        #expect(takeNext() == nil && kept.isEmpty)
    }

    @Test mutating func onlyWhatIsUnderWayHoldsUpCommandsOfANewerMap() {
        #expect(kept.isBehind(Revision(1), in: ring) == false)
        let first = keep(at: 1)
        let second = keep(at: 2)
        #expect(kept.isBehind(Revision(2), in: ring) == true)
        answer(first)
        #expect(kept.isBehind(Revision(2), in: ring) == false)
        #expect(kept.isBehind(Revision(3), in: ring) == true)
        answer(second)
        #expect(kept.isBehind(Revision(3), in: ring) == false)
        #expect(kept.isEmpty)
    }

    @Test mutating func bytesCountUntilTheAnswer() {
        let slots = (0..<3).map { _ in keep() }
        #expect(kept.exceeds(11, in: ring) == true)
        #expect(kept.exceeds(12, in: ring) == false)
        answer(slots[1])
        #expect(kept.exceeds(8, in: ring) == false)
        #expect(kept.exceeds(7, in: ring) == true)
    }

    /// Also while answered ones are still among the entries.
    @Test(arguments: 1...10 as ClosedRange<UInt64>)
    mutating func eachCommandIsFoundBySlot(seed: UInt64) {
        var random = SeededRandom(seed: seed)
        var open: [UInt32] = []
        for _ in 0..<2_000 {
            if open.isEmpty || random.chance(1, in: 2) && open.count < 40 {
                open.append(keep())
            } else {
                answer(open.remove(at: Int(random.below(UInt64(open.count)))))
            }
            for slot in open { #expect(kept.command(of: slot) == Self.command(slot)) }
        }
    }
}
