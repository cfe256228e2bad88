import KVBase

/// The thresholds of health checks. Nil means that there is nothing to report, and untyped times
/// are Unix milliseconds.
public enum HealthPolicy {
    private static let backupLagCritical = Nanoseconds.seconds(600)

    public static func probation(isRepeated: Bool) -> FindingSeverity {
        isRepeated ? .warning : .notice
    }

    public static func maintenance(inactiveReplicas: Int) -> FindingSeverity {
        inactiveReplicas > 0 ? .caution : .notice
    }

    public static func domainMajority(isAvoidable: Bool) -> FindingSeverity {
        isAvoidable ? .risk : .caution
    }

    /// How many replicas a group can lose and keep its majority.
    public static func toleratedFailures(replicas: Int) -> Int { (replicas - 1) / 2 }

    /// How long a group has had no quorum, or nil if it has one. `silences` has the downtime of each replica that is
    /// down.
    public static func quorumLoss(replicas: Int, silences: [Nanoseconds]) -> Nanoseconds? {
        silences.sorted(by: >).dropFirst(toleratedFailures(replicas: replicas)).first
    }

    public static func metadataBackup(lag: Nanoseconds, hasFailed: Bool) -> FindingSeverity? {
        guard lag >= .seconds(10) || hasFailed && lag > .seconds(1) else { return nil }
        return lag >= backupLagCritical ? .critical : .warning
    }

    /// Returns the severity of a late data backup. The margin above `target` is for an object store
    /// that responds late now and then.
    public static func dataBackup(lag: Nanoseconds, target: Nanoseconds) -> FindingSeverity? {
        guard lag > target + .seconds(5) else { return nil }
        return lag >= backupLagCritical ? .critical : .warning
    }

    /// Returns the severity of keeping a moved shard's old copy: critical if the new owner's replicas differ
    /// (`isDisputed`), a warning from 5 minutes after its deletion was due, and otherwise nil.
    public static func sourceCopy(dueAt: UInt64, isDisputed: Bool, now: UInt64) -> FindingSeverity?
    {
        isDisputed ? .critical : now > dueAt + 300_000 ? .warning : nil
    }

    /// Whether a step has waited long enough to be reported. Steps of operations on shards routinely wait for a moment.
    public static func isStepBlocked(since: UInt64, now: UInt64) -> Bool { now > since + 5_000 }

    /// Whether a tombstone is so old that its purge must be blocked. That takes only minutes while
    /// all replicas respond.
    public static func isPurgeOverdue(deletedAt: UInt64, now: UInt64) -> Bool {
        now > deletedAt + 3_600_000
    }

    /// Whether a certificate should have been renewed by now. A daemon renews it after 10 to 15 of its 30 days.
    public static func isRenewalOverdue(expiresAt: UInt64, now: UInt64) -> Bool {
        expiresAt < now + 10 * 86_400_000
    }

    /// Whether so many daemons disagree with the active controller's clock that this clock is the likely cause.
    public static func isOwnClockSuspect(skewed: Int, of daemons: Int) -> Bool {
        skewed > 1 && 2 * skewed > daemons
    }
}
