// Changing settings at run time.

import KVBase
import SettingsCore
import ShardCore

extension Controller {
    /// Every setting that can be changed at run time.
    public var configuration: [SettingStatus] { runtime.list }

    /// The setting `cluster.name`, or the start of the cluster id.
    public var clusterName: String {
        runtime[.clusterName] == 0 ? String(hex(cluster).prefix(8)) : runtime.text(.clusterName)
    }

    /// The retention period of the data backup.
    public var dataBackupKeep: Nanoseconds { runtime.time(.dataBackupKeep) }

    /// The setting `copy.rate` in bytes per second; nil while it is off, or while some nodes may not know it.
    public var copyRateLimit: UInt64? {
        formatVersion >= .copyRateLimit ? runtime.explicit(.copyRate) : nil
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

    /// The value `default` resets the setting.
    mutating func configure(
        _ name: String, _ value: String, _ request: RequestID, now: Instant,
        into effects: inout ControllerEffects
    ) throws(DatabaseError) {
        let name = RuntimeSettingAliases.canonicalName(name)
        let setting = try RuntimeSettings.setting(named: name)
        let text = setting.isReset(by: value) ? nil : value
        let before = configured.shown(setting)
        try configured.set(setting, to: text)
        var transaction = MetadataTransaction()
        if let text {
            let stored = Bytes(setting.portable(text).utf8)
            transaction.changes.append(
                .put(key: StoreKey.setting(name), value: stored, lease: .none))
        } else {
            transaction.changes.append(.delete(key: StoreKey.setting(name)))
        }
        let after = configured.shown(setting)
        if after != before {
            decide(
                .settingChanged(name: name, from: before, to: after, isDefault: text == nil),
                now: now, into: &effects)
        }
        store(transaction, then: .configured(configured, request), into: &effects)
    }

    mutating func configurationStored(
        _ settings: RuntimeSettings, _ request: RequestID, into effects: inout ControllerEffects
    ) {
        let (bytes, copyRate) = (runtime[.splitBytes], copyRateLimit)
        runtime = settings
        if copyRateLimit != copyRate {
            effects.append(.formatVersions)
            // Earlier copies may have been held back by a limit that no longer applies.
            if copyRateLimit ?? .max > copyRate ?? .max { operations.forgetRates() }
        }
        if runtime[.splitBytes] != bytes {
            rules.largeShards.rescan(shards, bytesMax: runtime[.splitBytes])
        }
        outbox.respond(request, .success(.none))
    }

    /// Loads the stored settings, and returns messages for the decision log. A setting that this
    /// release does not know or allow keeps its default.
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
}
