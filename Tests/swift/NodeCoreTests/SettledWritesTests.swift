import KVBase
import NodeCore
import ShardCore
import Testing

@Suite struct SettledWritesTests {
    private func number(_ serial: UInt32, router: UInt64 = 7) -> RequestNumber {
        RequestNumber(router: router, serial: serial, leaderTerm: 1)
    }

    /// "never", "unknown", or how it ended.
    private func fates(_ settled: SettledWrites, _ writes: [(serial: UInt32, after: UInt32)])
        -> [String]
    {
        let inquiry = WriteInquiry(
            group: GroupID(1), router: 7, term: Term(2),
            writes: writes.map {
                WriteInquiry.Write(token: 0, serial: $0.serial, after: $0.after)
            })
        return settled.fates(of: inquiry).map { fate in
            switch fate {
            case .never: "never"
            case .unknown: "unknown"
            case .ended(let outcome): "found: \(outcome.found)"
            }
        }
    }

    @Test func aWriteThatIsNotThereNeverTookEffectIfTheOneBeforeItIsKnown() {
        var settled = SettledWrites(isWhole: false)
        settled.record(number(3))
        settled.record(number(4, router: 8))
        settled.record(number(5))
        settled.record(
            SettledWrites.Outcome(error: nil, found: true, sequencer: .zero, previous: nil),
            of: number(5))
        #expect(
            fates(settled, [(6, 3), (4, 5), (4, 2), (6, 0), (3, 0), (5, 0)])
                == ["never", "never", "unknown", "unknown", "unknown", "found: true"])
    }

    @Test func aReplicaThatAppliedAllKnowsAll() {
        var settled = SettledWrites(isWhole: true)
        #expect(fates(settled, [(1, 0)]) == ["never"])
        settled.record(number(1))
        #expect(fates(settled, [(1, 0), (2, 0)]) == ["unknown", "never"])
    }

    @Test func whatAnUpdateAnsweredIsToldOrNothing() throws {
        var settled = SettledWrites(isWhole: true)
        func record(_ serial: UInt32, _ response: Bytes) {
            settled.record(number(serial))
            settled.record(
                SettledWrites.Outcome(
                    error: nil, found: true, sequencer: .zero, response: response, previous: nil),
                of: number(serial))
        }
        record(1, [1, 2])
        record(2, Bytes(repeating: 1, count: 33 << 20))
        record(3, [3])
        #expect(
            fates(settled, [(1, 0), (2, 0), (3, 0)]) == ["found: true", "unknown", "found: true"])
        let inquiry = WriteInquiry(
            group: GroupID(1), router: 7, term: Term(2),
            writes: [WriteInquiry.Write(token: 0, serial: 1, after: 0)])
        guard case .ended(let outcome) = settled.fates(of: inquiry)[0] else {
            Issue.record("the update is not known")
            return
        }
        #expect(outcome.response == [1, 2])
    }

    @Test(arguments: [false, true])
    func aBusyRouterDoesNotCostAQuietOneItsHistory(isWhole: Bool) {
        var settled = SettledWrites(isWhole: isWhole)
        func flood() {
            for serial in 1...70_000 as ClosedRange<UInt32> {
                settled.record(number(serial, router: 8))
            }
        }
        flood()
        #expect(fates(settled, [(1, 0)]) == [isWhole ? "never" : "unknown"])
        settled.record(number(1))
        settled.record(number(2))
        flood()
        #expect(fates(settled, [(3, 2), (2, 1), (1, 0)]) == ["never", "unknown", "unknown"])
        for router in 100...100_000 as ClosedRange<UInt64> {
            settled.record(number(1, router: router))
        }
        #expect(fates(settled, [(3, 2), (1, 0)]) == ["unknown", "unknown"], "too many routers")
    }

    @Test func eachOutcomeIsKeptForOneToTwoIntervals() {
        var settled = SettledWrites(isWhole: false)
        let outcome = SettledWrites.Outcome(
            error: nil, found: true, sequencer: .zero, previous: nil)
        for serial in 1...3 as ClosedRange<UInt32> {
            settled.record(outcome, of: number(serial))
            settled.age(at: Instant.origin + SettledWrites.ageInterval * UInt64(serial))
            #expect(fates(settled, [(serial - 1, 0), (serial, 0)]) == ["unknown", "found: true"])
        }
    }

    /// Old writes are forgotten, and then nobody claims to know what was before them.
    @Test func memoryIsBounded() {
        var settled = SettledWrites(isWhole: true)
        for serial in 1...100_000 as ClosedRange<UInt32> { settled.record(number(serial)) }
        #expect(
            fates(settled, [(200_000, 99_000), (200_000, 1), (1, 0)])
                == ["never", "unknown", "unknown"])
        settled.age(at: Instant.origin + .seconds(20))
        settled.age(at: Instant.origin + .seconds(40))
        #expect(fates(settled, [(200_000, 99_900)]) == ["never"])
        #expect(fates(settled, [(200_000, 70_000)]) == ["unknown"])
    }
}
