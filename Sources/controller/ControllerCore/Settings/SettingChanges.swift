import KVBase
import SettingsCore

/// Changes settings at run time. A new value takes effect once it is stored.
enum SettingChanges {
    /// Stores a new value of a setting. The value `default` resets it.
    static func configure(
        _ name: String, _ value: String, _ request: RequestID, _ cluster: inout ClusterRecords,
        _ outbox: inout Outbox
    ) throws(DatabaseError) {
        let name = RuntimeSettingAliases.canonicalName(name)
        let setting = try RuntimeSettings.setting(named: name)
        let text = setting.isReset(by: value) ? nil : value
        let before = cluster.configured.text(setting)
        try cluster.configured.set(setting, to: text)
        let key = StoreKey.setting(name)
        let change: MetadataChange =
            text.map { .put(key: key, value: Bytes($0.utf8), lease: .none) }
            ?? .delete(key: key)
        let after = cluster.configured.text(setting)
        if after != before {
            outbox.decide(
                .settingChanged(name: name, from: before, to: after, isDefault: text == nil),
                in: cluster)
        }
        outbox.store(change, then: .configured(cluster.configured, request))
    }

    static func didStore(
        _ settings: RuntimeSettings, _ request: RequestID, _ cluster: inout ClusterRecords,
        _ outbox: inout Outbox
    ) {
        let (bytes, copyRate) = (cluster.runtime[.splitBytes], cluster.copyRateLimit)
        let programLimits = cluster.programLimits
        cluster.runtime = settings
        if cluster.programLimits != programLimits { outbox.emit(.formatVersions) }
        if cluster.copyRateLimit != copyRate {
            outbox.emit(.formatVersions)
            // Earlier copies may have been held back by a limit that no longer applies.
            if cluster.copyRateLimit ?? .max > copyRate ?? .max { cluster.operations.forgetRates() }
        }
        if cluster.runtime[.splitBytes] != bytes {
            cluster.rules.largeShards.rescan(cluster.shards, bytesMax: cluster.runtime[.splitBytes])
        }
        outbox.respond(request, .success(.none))
    }
}
