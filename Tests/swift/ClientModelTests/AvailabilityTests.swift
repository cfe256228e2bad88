import KVBase
import Testing

@testable import ClientModel

/// Each test checks a valid history, and an invalid one that differs in one detail.
struct AvailabilityTests {
    @Test(arguments: [true, false]) func anErrorNeedsAFault(isValid: Bool) {
        let s = Script()
        s.fault(1...(isValid ? 6 : 4))
        s.add(5...9, Strings.get(s.a), .unavailable)
        #expect(s.isAvailable == isValid)
    }

    @Test(arguments: [true, false]) func aMissingReplyNeedsAFault(isValid: Bool) {
        let s = Script()
        s.fault((isValid ? 8 : 10)...20)
        s.add(5...9, Strings.get(s.a), nil)
        #expect(s.isAvailable == isValid)
    }

    @Test(arguments: [true, false]) func aFailoverExcusesOnlyAcksAll(isValid: Bool) {
        let s = Script()
        s.fault(1...9, .failover)
        s.add(2...3, Records.put(s.x, "1", acks: isValid ? "all" : "majority"), .unknown)
        #expect(s.isAvailable == isValid)
    }

    @Test(arguments: [true, false]) func aSnapshotExcusesOnlyTheWritesThatWaitForIt(isValid: Bool) {
        let s = Script()
        s.history.faults.recordVoterSnapshot(at: .origin + .milliseconds(1), isAwaited: true)
        s.history.faults.recordVoterSnapshot(at: .origin + .milliseconds(2), isAwaited: isValid)
        s.add(2...3, Records.put(s.x, "1", acks: "all"), .unknown)
        #expect(s.isAvailable == isValid)
    }

    @Test(arguments: [("all", 400, true), ("all", 100, false), ("majority", 400, false)])
    func aVotersSnapshotExcusesRefusalsOfAcksAll(acks: String, at: UInt64, isValid: Bool) {
        let s = Script()
        s.history.faults.recordVoterSnapshot(at: .origin + .milliseconds(at), isAwaited: false)
        s.add(450...451, Records.put(s.x, "1", acks: acks), .error(code: "TRYAGAIN"))
        #expect(s.isAvailable == isValid)
    }

    @Test(arguments: [true, false]) func aLaterWriteToTheSameKeyMayOvertake(isValid: Bool) {
        let s = Script()
        s.add(0...2, Strings.set(s.a, "1"), .unavailable)
        s.add(1...2, Strings.set(isValid ? s.a : s.b, "2"), .ok)
        #expect(s.isAvailable == isValid)
    }
}
