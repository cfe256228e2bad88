// Time estimates, replayed against progress that real clusters reported.

import KVBase
import ShardCore
import Testing

@testable import ControllerCore

private func at(_ milliseconds: UInt64) -> Instant { .origin + .milliseconds(milliseconds) }

@Suite struct TimeEstimateTests {
    /// Times are in milliseconds since the operation started.
    struct Trace: Sendable {
        var kind: OperationRecord.Kind
        var recordBytes: UInt64
        var began: UInt64
        var ended: UInt64
        var times: [UInt64]
        var kilobytes: [UInt64]
        var throttled: [UInt64] = []
    }

    /// From `make bench-operations` on two busy cores. The second split ran under client load.
    static let traces = [
        Trace(
            kind: .replaceReplica, recordBytes: 141, began: 122, ended: 10_581,
            times: [928, 1396, 2173, 2825, 2974, 3452, 4030, 4796, 5252, 5748, 6787, 9808],
            kilobytes: [
                8633, 17267, 25900, 34534, 43167, 51801, 60434, 69068, 77702, 86335, 94969, 141_000,
            ]),
        Trace(
            kind: .split, recordBytes: 141, began: 43, ended: 12_182,
            times: [4667, 5295, 6026, 7105, 8168, 9090, 9593],
            kilobytes: [8893, 26526, 35419, 44312, 53206, 62099, 70500]),
        Trace(
            kind: .split, recordBytes: 141, began: 247, ended: 44_673,
            times: [9998, 13630, 18387, 22949, 28490, 34331, 36918, 38254],
            kilobytes: [8893, 18438, 27828, 37729, 46768, 56197, 65597, 70500],
            throttled: [1228, 12083, 14686]),
        Trace(
            kind: .restoreTable, recordBytes: 116, began: 0, ended: 35_232,
            times: [12748, 13696, 13865, 15486, 16542, 17150, 17638, 18336, 19339, 26563],
            kilobytes: [7423, 14847, 29695, 37119, 44543, 51967, 59391, 66814, 74238, 116_000]),
        Trace(
            kind: .restoreTable, recordBytes: 116, began: 0, ended: 14_197,
            times: [3605, 4229, 4343, 4669, 5095, 6026, 9959],
            kilobytes: [7994, 23984, 39974, 47969, 55964, 63959, 116_000]),
        Trace(
            kind: .restoreTable, recordBytes: 2_016, began: 0, ended: 12_624,
            times: [2193, 2314, 2433, 2550, 2675, 3106, 3837, 3949, 9210],
            kilobytes: [20018, 30028, 50047, 60056, 70066, 80075, 90084, 103_211, 199_999]),
    ]

    @Test(arguments: traces)
    func estimatesInTheSecondQuarterAreWithinThirtyPercent(trace: Trace) throws {
        let (rates, total) = (CopyRates(), try #require(trace.kilobytes.last) * 1_000)
        var copy = CopyProgress(trace.kind, began: at(trace.began))
        copy.restoringShards = trace.kind == .restoreTable ? 4 : 0
        var percents: [UInt64] = []
        for (time, kilobytes) in zip(trace.times, trace.kilobytes) {
            let bytes = kilobytes * 1_000
            for instant in trace.throttled where instant <= time {
                copy.recordThrottled(now: at(instant))
            }
            copy.reach(bytes, records: bytes / trace.recordBytes, now: at(time))
            guard (total / 4...total / 2).contains(bytes) else { continue }
            let estimate = TimeEstimate(copy, total: total, now: at(time)) { speed in
                guard !trace.kind.bringsReplica else { return CopyRates.millisecondsToJoin }
                if trace.kind == .split {
                    return rates.milliseconds(toVerify: total, copiedAt: speed)
                }
                return rates.milliseconds(toVerifyRestored: total, copiedAt: speed)
                    + rates.milliseconds(toBackUp: total, copiedAt: speed, uncopied: total - bytes)
            }
            percents.append(try #require(estimate.milliseconds) * 100 / (trace.ended - time))
        }
        #expect(!percents.isEmpty && percents.allSatisfy { $0 >= 70 && $0 <= 130 }, "\(percents)")
    }

    @Test func theEstimateCountsDownUntilAReportIsOverdue() {
        var copy = CopyProgress(began: at(0))
        copy.reach(1_000, now: at(1_000))
        let left = [1_000, 1_400, 5_000, 20_000].map { (time: UInt64) in
            TimeEstimate(copy, total: 4_000, now: at(time)) { _ in 50 }.milliseconds
        }
        #expect(left == [3_050, 2_650, 2_050, nil])
    }

    @Test func aSlowStartIsForgotten() {
        var copy = CopyProgress(.move, began: at(0))
        for second: UInt64 in 1...12 { copy.reach(second * 1_000, now: at((60 + second) * 1_000)) }
        #expect(copy.speed(now: at(72_000))?.bytesPerSecond == 1_000)
    }

    @Test func aRateLimitSlowsTheVerificationAndTheBackup() {
        let (rates, speed) = (CopyRates(), CopySpeed(bytesPerSecond: 1 << 20))
        #expect(rates.milliseconds(toVerify: 128 << 20, copiedAt: speed) == 51_200)
        #expect(rates.milliseconds(toBackUp: 128 << 20, copiedAt: speed) == 120_000)
        #expect(rates.milliseconds(toBackUp: 0, copiedAt: speed) == 2_000)
        let sharingTheLimit = CopySpeed(bytesPerSecond: 1 << 20, isThrottled: true)
        #expect(rates.milliseconds(toVerify: 128 << 20, copiedAt: sharingTheLimit) == 51_200)
        #expect(
            rates.milliseconds(toVerifyRestored: 128 << 20, copiedAt: sharingTheLimit) == 51_200)
    }

    @Test func aVerificationFollowsThePaceOfItsOwnCopy() {
        var rates = CopyRates()
        let large = CopySpeed(bytesPerSecond: 100_000_000, recordBytes: 100_000)
        rates.didVerify(1_000_000_000, copiedAt: large, in: .seconds(3))
        #expect(rates.milliseconds(toVerify: 300_000_000, copiedAt: large) == 900)
        // Small records on a busy machine.
        let small = CopySpeed(bytesPerSecond: 3_000_000, recordBytes: 116)
        #expect(rates.milliseconds(toVerify: 300_000_000, copiedAt: small) == 30_000)
        rates.didVerify(10_000_000, copiedAt: large, in: .seconds(1))
        #expect(
            rates.milliseconds(toVerify: 300_000_000, copiedAt: small) == 30_000,
            "a short copy is no sample")
    }

    @Test func throttlingBetweenArrivalsIsRememberedForAWhile() {
        var copy = CopyProgress(.move, began: at(0))
        copy.recordThrottled(now: at(500))
        copy.reach(1_000, now: at(6_000))
        #expect(copy.speed(now: at(6_000))?.isThrottled == true)
        copy.reach(2_000, now: at(12_000))
        #expect(copy.speed(now: at(12_000))?.isThrottled == true)
        copy.reach(3_000, now: at(61_000))
        #expect(copy.speed(now: at(61_000))?.isThrottled == false)
    }

    @Test func allVerificationsOfARestoreCountUntilTheRateIncludesThem() {
        var progress = RestoreProgress([2, 3, 4].map { .init(ShardID($0), .creating) })
        progress.begin(.init(ShardID(1), .verifying), now: at(7))
        #expect(progress.bytesToVerify(of: 400) == 400 && progress.copiedAt == nil)
        progress.bytes = 100
        #expect(progress.bytesToVerify(of: 500) == 100)
        (progress.waiting, progress.bytes) = ([], 300)
        #expect(progress.bytesToVerify(of: 400) == 100 && progress.copiedAt == at(7))
    }

    @Test func parallelCopiesEndWithTheSlowest() {
        let parts = [
            TimeEstimate(bytesPerSecond: 100, milliseconds: 9_000),
            TimeEstimate(bytesPerSecond: 900, milliseconds: 1_000), TimeEstimate(),
        ]
        #expect(TimeEstimate(parallel: parts, bytesLeft: 1_800).seconds == 9)
        #expect(TimeEstimate(parallel: parts, bytesLeft: 20_000).seconds == 20)
        #expect(TimeEstimate(parallel: [TimeEstimate()], bytesLeft: 1) == TimeEstimate())
    }

    @Test func extremeFiguresDoNotOverflow() throws {
        var rates = CopyRates()
        rates.move = CopySpeed(bytesPerSecond: 0, recordBytes: 0)
        rates.didVerify(8 << 20, copiedAt: rates.move, in: .seconds(1 << 32))
        #expect(try #require(rates.seconds(toRestore: .max)) > CopySpeed.bytesMax)
    }
}
