// The rule that tests the data backup each night by restoring one table.

struct NightlyDrillRule: Rule {
    static let origin = RuntimeSetting.dataBackupDrill.name
    /// The minimum time between nightly drills, in milliseconds, in case the clock is changed.
    private static let nightMin: UInt64 = 20 * 3_600_000

    func evaluate(_ cluster: any ClusterView) -> [Proposal] {
        let clock = cluster.wallClock(cluster.now)
        guard cluster.runtime[.dataBackupDrill] == 1, cluster.hasDataBackup, clock > 0,
            clock / 3_600_000 % 24 == cluster.runtime[.dataBackupDrillHour]
        else { return [] }
        let last = cluster.operations.elements.last { status in
            status.record.kind == .drill && status.record.origin == Self.origin
        }
        if let last, !last.record.isFinished || clock < last.record.startedAt + Self.nightMin {
            return []
        }
        return [Proposal(action: .drill, reason: "a restore drill runs every night")]
    }
}
