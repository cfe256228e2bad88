import KVBase
import Testing

@testable import ClientModel

/// Each test checks a valid history, and an invalid one that differs in one detail.
struct ConsistencyLevelTests {
    @Test(arguments: [true, false]) func aStaleReadIsAsRecentAsItClaims(isValid: Bool) {
        let s = Script()
        s.add(100...101, Records.put(s.x, "1"), .bulk("s1"))
        s.add(
            200...201, Records.get(s.x, staleness: 500),
            .array([.null, .null, .integer(isValid ? 110 : 90)]))
        #expect(s.isCorrect == isValid)
    }

    @Test(arguments: [true, false]) func aStaleReadKeepsItsBound(isValid: Bool) {
        let s = Script()
        s.add(
            0...1, Records.get(s.x, staleness: 500),
            .array([.null, .null, .integer(isValid ? 500 : 501)]))
        #expect(s.isCorrect == isValid)
    }

    @Test(arguments: [true, false]) func onlyATimelyFaultLosesALeaderAck(isValid: Bool) {
        let s = Script()
        s.add(0...1, Records.put(s.x, "1", acks: "leader"), .values("s1", "leader"))
        s.fault((isValid ? 200 : 300)...400)
        s.add(500...501, Records.get(s.x), .null)
        #expect(s.isCorrect == isValid)
    }

    @Test(arguments: [true, false]) func noFaultLosesAMajorityAck(isValid: Bool) {
        let s = Script()
        s.fault(0...400)
        s.add(
            0...1, Records.put(s.x, "1", acks: "leader"),
            .values("s1", isValid ? "leader" : "majority"))
        s.add(500...501, Records.get(s.x), .null)
        #expect(s.isCorrect == isValid)
    }

    @Test(arguments: [true, false]) func aLostWriteNeverReappears(isValid: Bool) {
        let s = Script()
        s.fault(0...400)
        s.add(0...1, Records.put(s.x, "1", acks: "leader"), .values("s1", "leader"))
        s.add(2...3, Fields.get(s.x), .null)
        s.add(4...5, Fields.get(s.x), isValid ? .null : .bulk("1"))
        #expect(s.isCorrect == isValid)
    }

    @Test(arguments: [true, false]) func aWriteReachesTheRequestedLevel(isValid: Bool) {
        let s = Script()
        s.add(
            0...1, Records.put(s.x, "1", acks: "all"), .values("s1", isValid ? "all" : "majority"))
        #expect(s.isCorrect == isValid)
    }

    @Test(arguments: [true, false]) func aScanMissesALeaderAckOnlyBriefly(isValid: Bool) {
        let s = Script()
        s.add(0...1, Records.put(s.x, "1", acks: "leader"), .values("s1", "leader"))
        s.add((isValid ? 2 : 300)...301, s.scan(.whole(table: "t")), .values())
        #expect(s.isCorrect == isValid)
    }

    @Test(arguments: [true, false]) func aScanReturnsEveryRecordThatExistsThroughout(isValid: Bool)
    {
        let s = Script()
        s.add(0...1, Fields.set(s.x, "1"), .integer(1))
        s.add(0...(isValid ? 3 : 1), Fields.set(s.y, "2"), .integer(1))
        let next = s.add(
            2...3, s.scan(.cursor(table: "t")), .array([.bulk("7"), .values("x", "1")]))
        s.add(4...5, next!, .array([.bulk("0"), .values()]))
        #expect(s.isCorrect == isValid)
    }

    @Test(arguments: [true, false]) func aScanIsSorted(isValid: Bool) {
        let s = Script()
        for key in [s.x, s.y] { s.add(0...1, Fields.set(key, "1"), .integer(1)) }
        s.add(
            2...3, s.scan(.whole(table: "t")),
            isValid ? .values("x", "1", "y", "1") : .values("y", "1", "x", "1"))
        #expect(s.isCorrect == isValid)
    }

    @Test(arguments: [true, false]) func aListStaysInItsRange(isValid: Bool) {
        let s = Script()
        s.add(0...1, Fields.set(s.x, "1"), .integer(1))
        s.add(
            2...3, s.scan(.list(table: "t", range: "a"..<(isValid ? "y" : "x"), isQuorum: false)),
            .array([.null, .values("x", "1", "s1")]))
        #expect(s.isCorrect == isValid)
    }

    @Test(arguments: [true, false]) func onlyAQuorumScanShowsAWriteEarly(isValid: Bool) {
        let s = Script(.quorum)
        s.add(0...1, Fields.set(s.x, "1"), .unknown)
        s.add(
            2...3, isValid ? s.scan(.whole(table: "t")) : Fields.get(s.x),
            isValid ? .values("x", "1") : .bulk("1"))
        s.add(4...5, Fields.get(s.x), .null)
        #expect(s.isCorrect == isValid)
    }

    @Test(arguments: [true, false]) func aSloppyTableMissesWritesOnlyAfterAFault(isValid: Bool) {
        let s = Script(.sloppy)
        s.add(0...1, Fields.set(s.x, "1"), .integer(1))
        s.fault(isValid ? 2...3 : 6...7)
        s.add(4...5, Fields.get(s.x), .null)
        #expect(s.isCorrect == isValid)
    }

    @Test(arguments: [true, false]) func aWeakTableReturnsWrittenValues(isValid: Bool) {
        let s = Script(.weak)
        s.add(0...1, Fields.set(s.x, "1"), isValid ? .integer(1) : .unavailable)
        s.add(2...3, Fields.set(s.x, "2"), .integer(1))
        s.add(4...5, Fields.get(s.x), .bulk("1"))
        #expect(s.isCorrect == isValid)
    }

    @Test(arguments: [true, false]) func siblingsAreKept(isValid: Bool) {
        let s = Script(.siblings)
        for value in ["1", "2"] {
            s.add(0...1, Siblings.write(s.x, value, replacing: nil), .bulk("s"))
        }
        s.add(
            2...3, Records.get(s.x),
            .array([isValid ? .values("1", "2") : .values("2"), .bulk("c")]))
        #expect(s.isCorrect == isValid)
    }

    @Test(arguments: [true, false]) func aContextReplacesItsSiblings(isValid: Bool) {
        let s = Script(.siblings)
        s.add(0...1, Siblings.write(s.x, "1", replacing: nil), .bulk("s"))
        s.add(
            2...3, Siblings.write(s.x, "2", replacing: .init(values: ["1"], token: "c")), .bulk("s")
        )
        s.add(
            4...5, Records.get(s.x),
            .array([isValid ? .values("2") : .values("1", "2"), .bulk("c")]))
        #expect(s.isCorrect == isValid)
    }
}
