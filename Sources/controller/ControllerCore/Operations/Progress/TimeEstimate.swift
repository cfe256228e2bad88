// How long an operation has left: the rest of its copy, and the phases that follow.

import KVBase
import ShardCore

public struct TimeEstimate: Equatable, Sendable {
    /// The rate of the operation's copy, or nil unless a copy is advancing.
    public var bytesPerSecond: UInt64?
    /// The estimated time until the operation ends, or nil while it is unknown.
    public var milliseconds: UInt64?

    public var seconds: UInt64? { milliseconds.map(Self.seconds) }

    static func seconds(_ milliseconds: UInt64) -> UInt64 { max(1, (milliseconds + 500) / 1_000) }
}

extension TimeEstimate {
    /// Estimates the remaining time of an operation that is copying `total` bytes. `following` returns the milliseconds
    /// that the later phases take, given the copy's speed.
    init(_ copy: CopyProgress, total: UInt64, now: Instant, following: (CopySpeed) -> UInt64) {
        guard let speed = copy.speed(now: now) else { return }
        bytesPerSecond = speed.bytesPerSecond
        // A copy that has passed its total may go on for any time.
        guard copy.bytes <= total else { return }
        let left = total - copy.bytes
        let rest = speed.milliseconds(for: left - min(copy.bytesInFlight, left / 2))
        let unreported = copy.unreportedTime(now: now).millisecondsRoundedUp
        milliseconds = rest - min(rest, unreported) + following(speed)
    }

    /// Estimates the remaining time of an operation that has spent `elapsed` in a phase after its copy. That phase is
    /// expected to take `phase` milliseconds in all, and the later phases `following` milliseconds.
    init(phase: UInt64, elapsed: Nanoseconds, following: UInt64 = 0) {
        milliseconds = phase - min(phase, elapsed.millisecondsRoundedUp) + following
    }

    /// Combines the estimates of parallel copies. `bytesLeft` also includes the copies that have not started.
    public init(parallel parts: [TimeEstimate], bytesLeft: UInt64) {
        let rate = parts.reduce(0) { $0 + min($1.bytesPerSecond ?? 0, CopySpeed.bytesMax) }
        guard rate > 0 else { return }
        bytesPerSecond = rate
        let all = bytesLeft > 0 ? CopySpeed(bytesPerSecond: rate).milliseconds(for: bytesLeft) : nil
        milliseconds = (parts.map(\.milliseconds) + [all]).compactMap { $0 }.max()
    }
}

extension ClusterRecords {
    /// Estimates the operation's remaining time. The result is empty if it is paused, or copies nothing itself.
    public func timeEstimate(of status: OperationStatus, now: Instant) -> TimeEstimate {
        let (record, rates) = (status.record, operations.rates)
        guard !record.isFinished, !operations.isHeldBack(record) else { return TimeEstimate() }
        if let restore = record.restore { return timeEstimate(of: status, restore, now: now) }
        switch (record.step, record.work) {
        case (.catchingUp, nil):
            return TimeEstimate(status.copied, total: bytes(of: record.group), now: now) { _ in
                CopyRates.millisecondsToJoin
            }
        case (.copying, .some):
            let total = expectedBytes(of: status)
            return TimeEstimate(status.copied, total: total, now: now) {
                rates.milliseconds(toVerify: total, copiedAt: $0)
            }
        case (.verifying, let work?):
            return TimeEstimate(
                phase: rates.milliseconds(toVerify: work.bytes, copiedAt: status.lastCopy?.pace),
                elapsed: now - status.reachedAt)
        default: return TimeEstimate()
        }
    }

    private func timeEstimate(of status: OperationStatus, _ work: RestoreRecord, now: Instant)
        -> TimeEstimate
    {
        let (rates, last) = (operations.rates, status.lastCopy)
        func backup(_ bytes: UInt64, _ speed: CopySpeed?, uncopied: UInt64 = 0) -> UInt64 {
            guard status.record.kind != .drill else { return 0 }
            return rates.milliseconds(
                toBackUp: hasDataBackup ? bytes : 0, copiedAt: speed, uncopied: uncopied)
        }
        if let last, [.naming, .writing].contains(status.record.step) {
            return TimeEstimate(
                phase: backup(last.bytes, last.pace), elapsed: now - status.reachedAt)
        }
        guard status.record.step == .copying, let progress = status.restoreProgress else {
            return TimeEstimate()
        }
        let total = expectedBytes(of: status)
        let verified = tables[work.table]?.quorum == nil ? progress.bytesToVerify(of: total) : 0
        if let since = progress.copiedAt {
            return TimeEstimate(
                phase: rates.milliseconds(toVerifyRestored: verified, copiedAt: last?.pace),
                elapsed: now - since, following: backup(total, last?.pace))
        }
        return TimeEstimate(status.copied, total: total, now: now) {
            rates.milliseconds(toVerifyRestored: verified, copiedAt: $0)
                + backup(total, $0, uncopied: total - min(total, status.copied.bytes))
        }
    }
}
