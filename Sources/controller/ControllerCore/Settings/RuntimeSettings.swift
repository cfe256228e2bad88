// What operators may change while the controller runs: modes of the rules and the numbers they
// rest on. Stored under `setting/NAME` in a spelling that every release reads; a setting without
// a record has its default, which for some comes from the controller's configuration file.

import KVBase
import SecurityCore
import SettingsCore

/// The names of the controller's automatic rules, each of which has a `RuleMode` that operators can set.
public enum RuleName: String, CaseIterable, Sendable {
    /// Replaces replicas of nodes that stay down and of disks that failed.
    case repair = "repair"
    /// Splits or moves shards of busy nodes, and of groups with too many requests.
    case hotShard = "split.hot"
    /// Splits shards with too many bytes, and moves shards out of groups with too many.
    case largeShard = "split.large"
    /// Merges shards that were split and have become cold.
    case coldShards = "merge.cold"
    /// Evens out load, bytes and replicas.
    case rebalance = "rebalance"

    var setting: RuntimeSetting {
        switch self {
        case .repair: .repair
        case .hotShard: .splitHot
        case .largeShard: .splitLarge
        case .coldShards: .mergeCold
        case .rebalance: .rebalance
        }
    }
}

public enum RuleMode: String, CaseIterable, Sendable {
    /// The rule neither starts nor proposes operations.
    case off
    /// The rule only proposes operations, which are stored and wait for `kvctl ops apply`.
    case propose
    case auto

    /// Why a rule's pending proposals are withdrawn in this mode, or nil if they stay. In `auto` mode they would block
    /// the rule, because it skips work that it has already proposed.
    var objectionToProposals: String? {
        switch self {
        case .off: "the rule that proposed it is disabled"
        case .propose: nil
        case .auto: "the rule that proposed it now acts without approval"
        }
    }
}

/// One setting as operators see it.
public struct SettingStatus: Hashable, Sendable {
    public var name: String
    /// The current value, as an operator would write it.
    public var value: String
    public var defaultValue: String
    public var isDefault: Bool
    /// What the setting is for, in one sentence.
    public var meaning: String
    /// Describes the values that are allowed.
    public var allowed: String
}

/// A setting that operators can change while the cluster runs. The order of the cases is the order in which settings
/// are shown to operators.
public enum RuntimeSetting: Int, CaseIterable, Sendable {
    case repair, splitHot, splitLarge, mergeCold, rebalance, repairAfter, repairGrace,
        repairLostMax, repairPauseMax,
        replacementsMax, replicasMin, lagAfter, lagEntries, groupsEmptyAfter,
        splitRate, splitSustain, splitBytes, splitQuiet, splitKeys, mergeBytes, mergeQuiet,
        mergeSustain, movesMax, movesPerNodeMax, movesPerDiskMax, releaseAfter, sparesReserved,
        disksReserved,
        rebalanceQuiet, rebalanceSustain, balanceBudget, balanceCPUPercent,
        holdAfterCancel, holdAfterTransfer, upgradeAfter, upgradeHold,
        dataBackupKeep, dataBackupDrill, dataBackupDrillHour, dataBackupInterval,
        healthSustain, healthErrorsPercent, healthLatencyFactor, healthLatencyMin,
        healthClientPercent, healthClientRate, healthStuckAfter, healthCertificateBefore,
        healthLimitPercent
    case clusterName, routersRemoveAfter, copyRate, programTime, programMemory, verifyPeriod

    enum Form: Sendable {
        case mode
        /// A switch, whose value is 1 for on and 0 for off.
        case toggle
        case count(ClosedRange<UInt64>)
        case bytes(ClosedRange<UInt64>)
        case duration(ClosedRange<Nanoseconds>)
        /// A setting whose value is a name or `auto`. Its numeric value is 0 for `auto` and 1 for a name;
        /// `RuntimeSettings.text` returns the name itself.
        case name
    }

    static let names = allCases.map(\.name).joined(separator: ", ")

    public static func named(_ name: String) -> RuntimeSetting? {
        allCases.first { $0.name == name }
    }

    /// The name that operators use.
    public var name: String {
        switch self {
        case .repair: "repair"
        case .splitHot: "split.hot"
        case .splitLarge: "split.large"
        case .mergeCold: "merge.cold"
        case .rebalance: "rebalance"
        case .repairAfter: "repair.after"
        case .repairGrace: "repair.grace"
        case .repairLostMax: "repair.lost.max"
        case .repairPauseMax: "repair.pause.max"
        case .replacementsMax: "replacements.max"
        case .replicasMin: "replicas.min"
        case .lagAfter: "lag.after"
        case .lagEntries: "lag.entries"
        case .groupsEmptyAfter: "groups.empty.after"
        case .splitRate: "split.rate"
        case .splitSustain: "split.sustain"
        case .splitBytes: "split.bytes"
        case .splitQuiet: "split.quiet"
        case .splitKeys: "split.keys"
        case .mergeBytes: "merge.bytes"
        case .mergeQuiet: "merge.quiet"
        case .mergeSustain: "merge.sustain"
        case .movesMax: "moves.max"
        case .movesPerNodeMax: "moves.node.max"
        case .movesPerDiskMax: "moves.disk.max"
        case .releaseAfter: "release.after"
        case .sparesReserved: "spares.reserved"
        case .disksReserved: "disks.reserved"
        case .rebalanceQuiet: "rebalance.quiet"
        case .rebalanceSustain: "rebalance.sustain"
        case .balanceBudget: "balance.budget"
        case .balanceCPUPercent: "balance.cpu.percent"
        case .holdAfterCancel: "hold.cancel"
        case .holdAfterTransfer: "hold.transfer"
        case .clusterName: "cluster.name"
        case .routersRemoveAfter: "routers.remove.after"
        case .copyRate: "copy.rate"
        case .programTime: "program.time"
        case .programMemory: "program.memory"
        case .verifyPeriod: "verify.period"
        case .upgradeAfter: "upgrade.after"
        case .upgradeHold: "upgrade.hold"
        case .dataBackupKeep: "data-backup.keep"
        case .dataBackupDrill: "data-backup.drill"
        case .dataBackupDrillHour: "data-backup.drill.hour"
        case .dataBackupInterval: "data-backup.interval"
        case .healthSustain: "health.sustain"
        case .healthErrorsPercent: "health.errors.percent"
        case .healthLatencyFactor: "health.latency.factor"
        case .healthLatencyMin: "health.latency.min"
        case .healthClientPercent: "health.client.percent"
        case .healthClientRate: "health.client.rate"
        case .healthStuckAfter: "health.stuck.after"
        case .healthCertificateBefore: "health.certificate.before"
        case .healthLimitPercent: "health.limit.percent"
        }
    }

    var form: Form {
        let day = Nanoseconds.seconds(86_400)
        switch self {
        case .repair, .splitHot, .splitLarge, .mergeCold, .rebalance: return .mode
        case .clusterName: return .name
        case .routersRemoveAfter: return .duration(.zero...day * 30)
        case .copyRate: return .bytes((4 << 10)...(16 << 30))
        case .programTime: return .duration(.milliseconds(10)...Nanoseconds.seconds(600))
        case .programMemory: return .bytes((8 << 20)...(256 << 30))
        case .verifyPeriod: return .duration(.zero...day * 365)
        case .repairLostMax: return .count(1...100)
        case .replacementsMax: return .count(1...64)
        case .replicasMin: return .count(1...5)
        case .lagAfter: return .duration(.seconds(1)...day)
        case .lagEntries: return .count(1...1_000_000_000)
        case .groupsEmptyAfter: return .duration(.seconds(1)...day * 365)
        case .movesMax, .movesPerNodeMax, .movesPerDiskMax: return .count(1...64)
        case .sparesReserved: return .count(0...1_000)
        case .disksReserved: return .count(0...50)
        case .splitRate: return .count(1...10_000_000)
        case .splitBytes, .mergeBytes: return .bytes((1 << 20)...(16 << 40))
        case .balanceBudget: return .bytes((1 << 20)...(1 << 50))
        case .balanceCPUPercent: return .count(0...100)
        case .repairAfter, .repairGrace, .repairPauseMax: return .duration(.zero...day)
        case .splitSustain: return .duration(.seconds(1)...day)
        case .splitQuiet, .mergeQuiet, .releaseAfter, .rebalanceQuiet, .rebalanceSustain,
            .holdAfterCancel,
            .holdAfterTransfer:
            return .duration(.zero...day * 7)
        case .mergeSustain, .upgradeAfter: return .duration(.zero...day * 30)
        case .splitKeys, .upgradeHold, .dataBackupDrill: return .toggle
        case .dataBackupKeep: return .duration(.seconds(60)...day * 3_650)
        case .dataBackupDrillHour: return .count(0...23)
        case .dataBackupInterval:
            return .duration(UploadSchedule.intervalMin...UploadSchedule.intervalMax)
        case .healthSustain: return .duration(.seconds(4)...Nanoseconds.seconds(600))
        case .healthErrorsPercent: return .count(1...100)
        case .healthLatencyFactor: return .count(2...1_000)
        case .healthLatencyMin: return .duration(.milliseconds(1)...Nanoseconds.seconds(60))
        case .healthClientPercent: return .count(51...100)
        case .healthClientRate: return .count(1...10_000_000)
        case .healthStuckAfter: return .duration(.seconds(1)...day * 7)
        case .healthCertificateBefore: return .duration(.zero...day * 365)
        case .healthLimitPercent: return .count(1...100)
        }
    }

    /// Returns the default value, which for some settings comes from the configuration file (`settings`).
    func defaultValue(_ settings: ControllerSettings) -> UInt64 {
        switch self {
        case .repair: Self.ordinal(settings.repairs ? .auto : .off)
        case .splitHot, .splitLarge, .rebalance: Self.ordinal(.auto)
        case .mergeCold: Self.ordinal(.propose)
        case .repairAfter: settings.repairAfter.count
        case .clusterName, .routersRemoveAfter: 0
        case .copyRate: 16 << 30
        case .programTime: ProgramLimits.standard.cpuTime.count
        case .programMemory: UInt64(ProgramLimits.standard.memoryBytes)
        case .verifyPeriod: settings.verifyPeriod.count
        case .repairGrace: settings.repairGrace.count
        case .repairLostMax: 35
        case .repairPauseMax: Nanoseconds.seconds(300).count
        case .replacementsMax: UInt64(settings.replacementsMax)
        case .replicasMin: 5
        case .lagAfter: Nanoseconds.seconds(60).count
        case .lagEntries: 10_000
        case .groupsEmptyAfter: Nanoseconds.seconds(600).count
        case .splitRate: 2_000
        case .splitSustain: Nanoseconds.seconds(30).count
        case .splitBytes: 64 << 30
        case .splitQuiet: Nanoseconds.seconds(600).count
        case .mergeBytes: 1 << 30
        case .mergeQuiet: Nanoseconds.seconds(600).count
        case .mergeSustain: Nanoseconds.seconds(86_400).count
        case .movesMax: UInt64(settings.movesMax)
        case .movesPerNodeMax: 3
        case .movesPerDiskMax: 2
        case .releaseAfter: settings.releaseAfter.count
        case .sparesReserved: UInt64(settings.sparesReserved)
        case .disksReserved: 5
        case .rebalanceQuiet: Nanoseconds.seconds(60).count
        case .rebalanceSustain: Nanoseconds.seconds(300).count
        case .balanceBudget: 256 << 30
        case .balanceCPUPercent: 50
        case .holdAfterCancel: Nanoseconds.seconds(600).count
        case .holdAfterTransfer: Nanoseconds.seconds(600).count
        case .upgradeAfter: settings.upgradeAfter.count
        case .splitKeys, .upgradeHold, .dataBackupDrill: 0
        case .dataBackupKeep: Nanoseconds.seconds(7 * 86_400).count
        case .dataBackupDrillHour: 2
        case .dataBackupInterval: UploadSchedule.intervalMin.count
        case .healthSustain: Nanoseconds.seconds(10).count
        case .healthErrorsPercent: 1
        case .healthLatencyFactor: 5
        case .healthLatencyMin: Nanoseconds.milliseconds(50).count
        case .healthClientPercent: 80
        case .healthClientRate: 1_000
        case .healthStuckAfter: Nanoseconds.seconds(300).count
        case .healthCertificateBefore: Nanoseconds.seconds(10 * 86_400).count
        case .healthLimitPercent: 80
        }
    }

    var meaning: String {
        switch self {
        case .repair:
            "replace replicas that lag or are on down nodes or failed disks; add missing "
                + "replicas; spread replicas across zones and hosts"
        case .splitHot:
            "split or move shards of busy nodes, and of groups above split.rate"
        case .splitLarge:
            "split shards with more bytes than split.bytes; keep groups small enough to be replaced"
        case .mergeCold:
            "merge nearly idle shards that were created by a split; own: merge the "
                + "controller's own splits and propose the others"
        case .rebalance: "balance load and replicas across nodes, and data across groups"
        case .clusterName: "the name that the console shows; auto is the start of the cluster id"
        case .routersRemoveAfter:
            "how long a router is down or stopped before it is removed automatically; 0s for never"
        case .copyRate:
            "the maximum bytes per second per disk for copies on every node; "
                + "a node's own copy.rate applies if it is lower"
        case .programTime:
            "CPU time after which a collection command, script or transaction is aborted"
        case .programMemory:
            "memory above which a collection command, script or transaction is aborted; "
                + "a node with little memory allows less"
        case .verifyPeriod:
            "time between comparisons of all replicas, from format version 8; 0s compares them "
                + "only on request"
        case .repairAfter: "how long a node is down before repair begins"
        case .repairGrace:
            "how long repair waits for a node that was stopped cleanly, or whose replacement "
                + "would give one zone a majority"
        case .repairPauseMax:
            "how long repair pauses because of repair.lost.max; it then replaces one replica at a "
                + "time"
        case .repairLostMax:
            "repair pauses when more than this percentage of nodes, zones or disks is lost or "
                + "degraded; above half of it, repair replaces one replica at a time"
        case .replacementsMax:
            "maximum number of concurrent replica copies in the cluster; each disk receives one large "
                + "copy at a time, and until this is set only repair runs more than 4"
        case .replicasMin:
            "minimum number of replicas for a new group when there are too few nodes for its "
                + "table's replication factor; repair adds the others"
        case .lagAfter:
            "how long a follower may stay behind without catching up before it counts as lagging"
        case .lagEntries:
            "how many log entries a replicating follower may stay behind; more than 10 s of "
                + "writes is too much in any case"
        case .groupsEmptyAfter:
            "how long a group may be empty before it is dissolved; at least groups.initial groups "
                + "are kept"
        case .splitRate:
            "the request rate per second above which a group's shards are split or "
                + "moved; while it is off, only nodes are balanced"
        case .splitSustain:
            "how long a node must be busy, or a group above split.rate on average; auto is 6 to 21 s "
                + "while split.rate is off, and otherwise 30 s"
        case .splitBytes: "shard size above which a shard is split"
        case .splitQuiet: "cooldown after a move or merge before a shard is moved automatically"
        case .splitKeys:
            "allow automatic splitting of the Redis keyspace (table _keys) across groups; transactions, RENAME and MSETNX fail across groups"
        case .mergeBytes: "maximum combined size of two shards for an automatic merge"
        case .mergeQuiet:
            "cooldown after a split, move or merge before a shard is merged automatically"
        case .mergeSustain: "how long two shards must stay nearly idle before they are merged"
        case .movesMax: "maximum number of concurrent shard moves in the cluster"
        case .movesPerNodeMax: "maximum number of concurrent shard moves per node"
        case .movesPerDiskMax: "maximum number of concurrent shard moves per disk"
        case .releaseAfter: "how long a group keeps its copy of a shard that has moved away"
        case .sparesReserved:
            "number of spare nodes reserved for repair; new groups never use them, even on request"
        case .disksReserved:
            "percentage of each disk that placement keeps free, unless an operator names the "
                + "target node or group"
        case .rebalanceQuiet:
            "how long the cluster must be stable before automatic rebalancing starts"
        case .rebalanceSustain: "how long the load must be uneven before rebalance moves shards"
        case .balanceBudget: "bytes that may be moved per hour to balance the load of nodes"
        case .balanceCPUPercent:
            "CPU utilization from which a node is busy, so that data is moved to relieve it; 0 balances any load"
        case .holdAfterCancel:
            "how long a rule waits before retrying an operation that an operator cancelled"
        case .holdAfterTransfer: "how long leaders and replicas stay where an operator has put them"
        case .upgradeAfter:
            "how long all daemons must support the next format version before it is finalized; "
                + "after that, rollback is impossible"
        case .upgradeHold: "keep the current format version, so that rollback stays possible"
        case .dataBackupKeep:
            "retention period for point-in-time recovery; backup data needed only for older "
                + "recovery points is deleted"
        case .dataBackupDrill:
            "nightly restore drill: restore one table from the data backup, compare it with the "
                + "live table, and drop the copy"
        case .dataBackupDrillHour: "the hour (UTC) at which the nightly restore drill starts"
        case .dataBackupInterval:
            "time between uploads of a node to the data backup; a longer one saves requests, "
                + "and raises the RPO by as much"
        case .healthSustain:
            "how long errors, high latency or a noisy client must last to be reported"
        case .healthErrorsPercent: "percentage of failed client requests that is reported"
        case .healthLatencyFactor: "multiple of the usual p99 latency that is reported"
        case .healthLatencyMin: "p99 latency below which no increase is reported"
        case .healthClientPercent:
            "percentage of the load from which a client can be reported as noisy"
        case .healthClientRate: "load, in small requests per second, below which no client is noisy"
        case .healthStuckAfter:
            "time without progress after which an operation is reported as stuck"
        case .healthCertificateBefore:
            "how long before its expiry a certificate from an external CA is reported"
        case .healthLimitPercent:
            "percentage of a disk or of the table, connection or file limit that is reported"
        }
    }

    var allowed: String {
        switch form {
        case .mode: "off, propose or auto"
        case .toggle: "on or off"
        case .name: "auto, or up to \(Limits.daemonNameBytesMax) letters, digits and - _ . @ ~"
        case .count(let range): "a number from \(range.lowerBound) to \(range.upperBound)"
        case .bytes(let range):
            "bytes from \(write(range.lowerBound)) to \(write(range.upperBound)), such as "
                + (range.contains(64 << 30) ? "64GiB" : "64MiB")
        case .duration(let range):
            "a duration from \(write(range.lowerBound.count)) to "
                + "\(write(range.upperBound.count)), such as 30s, 10m or 1h"
        }
    }

    // MARK: Text

    /// Parses a value. Throws `.refused`, describing the allowed values, if it is invalid.
    func parse(_ text: String) throws(DatabaseError) -> UInt64 {
        let value: UInt64?
        switch form {
        case .mode: value = RuleMode(rawValue: text).map(Self.ordinal)
        case .toggle: value = text == "on" ? 1 : text == "off" ? 0 : nil
        case .name: value = text == "auto" ? 0 : Identity.isValidName(text) ? 1 : nil
        case .count(let range): value = UInt64(text).flatMap { range.contains($0) ? $0 : nil }
        case .bytes(let range):
            do {
                let count = try SizeText.parse(text)
                value = range.contains(count) ? count : nil
            } catch {
                throw refusal(text, SizeText.explain(error))
            }
        case .duration(let range):
            let time: Nanoseconds
            do {
                time = try DurationText.parse(text)
            } catch {
                throw refusal(text, DurationText.explain(error))
            }
            // Controllers of release 0.5 could not read a finer value from the metadata.
            guard time.count % 1_000_000 == 0 else {
                throw refusal(text, "not a whole number of milliseconds")
            }
            value = range.contains(time) ? time.count : nil
        }
        guard let value else {
            throw DatabaseError(.refused, "\(name) must be \(allowed), not '\(text)'")
        }
        return value
    }

    private func refusal(_ text: String, _ cause: String) -> DatabaseError {
        DatabaseError(.refused, "\(name) must be \(allowed); '\(text)' is invalid: \(cause)")
    }

    /// The default of a setting that no number or mode expresses, such as `off`; nil for other settings. It is stored as
    /// the absence of a value. `defaultValue` is then the number or mode that the rules start from.
    var unsetText: String? {
        switch self {
        case .splitRate, .copyRate: "off"
        case .mergeCold: "own"
        case .splitSustain: "auto"
        default: nil
        }
    }

    /// Whether the value `text` resets the setting to its unset state.
    func isReset(by text: String) -> Bool { text == "default" || text == unsetText }

    func write(_ value: UInt64) -> String {
        switch form {
        case .mode: Self.mode(value).rawValue
        case .toggle: value == 0 ? "off" : "on"
        case .name: "auto"
        case .count: "\(value)"
        case .bytes: SizeText.write(value)
        case .duration: Self.written(Nanoseconds(value))
        }
    }

    static func ordinal(_ mode: RuleMode) -> UInt64 {
        switch mode {
        case .off: 0
        case .propose: 1
        case .auto: 2
        }
    }

    static func mode(_ ordinal: UInt64) -> RuleMode {
        ordinal == 0 ? .off : ordinal == 1 ? .propose : .auto
    }

    static func written(_ time: Nanoseconds) -> String { DurationText.write(time) }
}

/// The value of every setting.
struct RuntimeSettings: Sendable {
    private let defaults: [UInt64]
    /// The values in the order of `RuntimeSetting.allCases`. Nil stands for the default.
    private var values: [UInt64?]
    /// The text of each setting of the form `.name` that is set.
    private var names: [RuntimeSetting: String] = [:]

    init(_ settings: ControllerSettings) {
        defaults = RuntimeSetting.allCases.map { $0.defaultValue(settings) }
        values = Array(repeating: nil, count: defaults.count)
    }

    /// Returns the setting of this name. Throws `.refused` if there is none.
    static func setting(named name: String) throws(DatabaseError) -> RuntimeSetting {
        guard let setting = RuntimeSetting.named(name) else {
            throw DatabaseError(
                .refused, "there is no setting named \(name); there are \(RuntimeSetting.names)")
        }
        return setting
    }

    subscript(_ setting: RuntimeSetting) -> UInt64 {
        values[setting.rawValue] ?? defaults[setting.rawValue]
    }

    /// The most replica copies that may run when one starts that repairs no loss. No group is at risk meanwhile, so such
    /// copies use more disks at once only if an operator has asked for that.
    var plannedCopiesMax: Int {
        let index = RuntimeSetting.replacementsMax.rawValue
        return Int(values[index] ?? min(4, defaults[index]))
    }

    /// Returns the value, or nil while it is the setting's `unsetText`. Settings without one may not be asked, because
    /// operators could not see the difference.
    func explicit(_ setting: RuntimeSetting) -> UInt64? {
        precondition(setting.unsetText != nil, "internal error: \(setting.name) always has a value")
        return values[setting.rawValue]
    }

    /// The value as an operator would write it.
    func text(_ setting: RuntimeSetting) -> String {
        names[setting] ?? values[setting.rawValue].map(setting.write) ?? defaultText(setting)
    }

    private func defaultText(_ setting: RuntimeSetting) -> String {
        setting.unsetText ?? setting.write(defaults[setting.rawValue])
    }

    func mode(_ rule: RuleName) -> RuleMode { RuntimeSetting.mode(self[rule.setting]) }
    func time(_ setting: RuntimeSetting) -> Nanoseconds { Nanoseconds(self[setting]) }

    /// Changes a setting, or resets it for nil. Throws `.refused`, changing nothing, if the value
    /// is malformed or conflicts with other settings.
    mutating func set(_ setting: RuntimeSetting, to text: String?) throws(DatabaseError) {
        var next = self
        next.values[setting.rawValue] = try text.map { (text) throws(DatabaseError) in
            try setting.parse(text)
        }
        if case .name = setting.form { next.names[setting] = text }
        // A shard that was just split must be far from being merged again.
        guard next[.mergeBytes] <= next[.splitBytes] / 2 else {
            let (merge, split) = (RuntimeSetting.mergeBytes, RuntimeSetting.splitBytes)
            throw DatabaseError(
                .refused,
                "merge.bytes (\(merge.write(next[merge]))) must be at most half of "
                    + "split.bytes (\(split.write(next[split]))), or shards would be split and "
                    + "merged repeatedly")
        }
        self = next
    }

    var list: [SettingStatus] {
        RuntimeSetting.allCases.map { setting in
            SettingStatus(
                name: setting.name, value: text(setting),
                defaultValue: defaultText(setting), isDefault: values[setting.rawValue] == nil,
                meaning: setting.meaning, allowed: setting.allowed)
        }
    }
}
