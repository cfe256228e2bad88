import KVBase

/// The thresholds of health checks. A nil result means that there is nothing to report, and times of type `UInt64` are
/// Unix milliseconds.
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

    /// Returns the severity of a data backup's lag, or nil if it is at most 5 s above `target`. The margin is for an
    /// object store that responds late now and then.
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

    /// Whether an operation's step, blocked at `since`, has waited more than 5 s and should be reported. Steps of
    /// operations on shards routinely wait for a moment.
    public static func isStepBlocked(since: UInt64, now: UInt64) -> Bool { now > since + 5_000 }

    /// Whether a tombstone is over an hour old, which means that something prevents its purge. A purge takes only
    /// minutes while all replicas respond.
    public static func isPurgeOverdue(deletedAt: UInt64, now: UInt64) -> Bool {
        now > deletedAt + 3_600_000
    }

    /// Whether a certificate has less than 10 days left, and so should have been renewed by now. A daemon renews it
    /// after 10 to 15 of its 30 days.
    public static func isRenewalOverdue(expiresAt: UInt64, now: UInt64) -> Bool {
        expiresAt < now + 10 * 86_400_000
    }
}
