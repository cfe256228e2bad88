/// Alternative names of runtime settings, which are resolved on input only. Settings are stored, listed and logged
/// under their canonical names, which older releases also know.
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

    /// Returns the name of the setting for which `name` is an alias, or `name` itself if it is none.
    public static func canonicalName(_ name: String) -> String { aliases[name] ?? name }
}
