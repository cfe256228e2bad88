// Alternative names of runtime settings.

/// Aliases are resolved on input only. Settings are stored, listed and logged under their canonical
/// names, which older releases also know.
public enum RuntimeSettingAliases {
    private static let aliases: [String: RuntimeSetting] = [
        "split.cooldown": .splitQuiet,
        "merge.cooldown": .mergeQuiet,
        "rebalance.cooldown": .rebalanceQuiet,
        "cancel.cooldown": .holdAfterCancel,
        "transfer.cooldown": .holdAfterTransfer,
        "moves.source.retention": .releaseAfter,
        "data-backup.retention": .dataBackupKeep,
    ]

    /// Returns `name` unchanged if it is not an alias.
    public static func canonicalName(_ name: String) -> String { aliases[name]?.name ?? name }
}
