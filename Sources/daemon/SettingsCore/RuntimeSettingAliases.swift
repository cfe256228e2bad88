// Alternative names of runtime settings.

/// Aliases are resolved on input only. Settings are stored, listed and logged under their canonical
/// names, which older releases also know.
public enum RuntimeSettingAliases {
    static let aliases: [String: String] = [
        "split.cooldown": "split.quiet",
        "merge.cooldown": "merge.quiet",
        "rebalance.cooldown": "rebalance.quiet",
        "cancel.cooldown": "hold.cancel",
        "transfer.cooldown": "hold.transfer",
        "moves.source.retention": "release.after",
        "data-backup.retention": "data-backup.keep",
    ]

    /// Returns `name` unchanged if it is not an alias.
    public static func canonicalName(_ name: String) -> String { aliases[name] ?? name }
}
