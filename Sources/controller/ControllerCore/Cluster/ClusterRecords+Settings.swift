// The settings and the format version that are in effect.

import KVBase
import ShardCore

extension ClusterRecords {
    /// Every setting that can be changed at run time.
    public var configuration: [SettingStatus] { runtime.list }

    /// The setting `cluster.name` or, if it is not set, the first 8 hex digits of the cluster ID.
    public var clusterName: String {
        runtime[.clusterName] == 0 ? String(hex(clusterID).prefix(8)) : runtime.text(.clusterName)
    }

    /// The retention period of the data backup.
    public var dataBackupKeep: Nanoseconds { runtime.time(.dataBackupKeep) }

    /// The setting `copy.rate` in bytes per second; nil if it is off.
    public var copyRateLimit: UInt64? { runtime.explicit(.copyRate) }

    /// The settings `program.time` and `program.memory`; nil if both have their defaults.
    public var programLimits: ProgramLimits? {
        let limits = ProgramLimits(
            cpuTime: runtime.time(.programTime), memoryBytes: Int(runtime[.programMemory]))
        return limits != .standard ? limits : nil
    }

    /// The longest time that any rule waits before it reacts to a failure or to load.
    public var longestWait: Nanoseconds {
        max(
            runtime.time(.repairAfter), runtime.time(.lagAfter), repairGrace,
            runtime.time(.repairPauseMax),
            runtime.time(.splitSustain) + runtime.time(.splitQuiet),
            runtime.time(.rebalanceSustain) + runtime.time(.rebalanceQuiet))
    }

    public func mode(of rule: RuleName) -> RuleMode { runtime.mode(rule) }

    /// Loads the stored runtime settings. A setting that this release does not know or allow keeps its default. Returns
    /// a message for the decision log about each such setting.
    mutating func adopt(_ settings: [(name: String, value: String)]) -> [String] {
        var objections: [String] = []
        var left = settings
        // Some settings depend on others that may come later, so refused ones are tried once more.
        for _ in 0..<2 {
            objections = []
            left.removeAll { name, value in
                do throws(DatabaseError) {
                    try configured.set(try RuntimeSettings.setting(named: name), to: value)
                    return true
                } catch {
                    objections.append(
                        "the stored setting \(name) = \(value) is ignored: \(error.message)")
                    return false
                }
            }
        }
        runtime = configured
        return objections
    }

    /// The bytes that load balancing may copy per hour (`balance.budget`).
    public var balanceBudget: UInt64 { runtime[.balanceBudget] }

    /// The cluster's finalized format version. Nothing is stored in the format of a higher version.
    public var formatVersion: FormatVersion { formatUpgrade.formatVersion }

    /// Whether an operator has put the format upgrade on hold, even if that setting is not durable yet.
    public var isUpgradeHeld: Bool { configured[.upgradeHold] != 0 }

    /// How long all daemons must support the next format version before it is finalized.
    public var upgradeWait: Nanoseconds { runtime.time(.upgradeAfter) }

    /// All daemons that must support a format version before it is used, in upgrade order: controllers, nodes, routers.
    public var daemons: [FormatUpgrade.Daemon] {
        otherDaemons.filter { $0.kind == .controller }
            + nodes.elements.filter { !$0.isSuperseded }.map { node in
                FormatUpgrade.Daemon(
                    kind: .node, name: node.record.name, version: node.version,
                    formatVersions: node.formatVersions, isUp: node.isLive, marked: node.marked,
                    replicas: node.groups.count,
                    isIrreplaceable: !node.groups.isEmpty && node.groups.allSatisfy(hasLostMajority)
                )
            } + otherDaemons.filter { $0.kind == .router }
    }
}
