// The commands that a leader can evaluate.

public enum LeaderCommands {
    /// Commands that exist only in this form. Routers add them to their command table.
    public static let native: [LeaderCommand] = []
    /// The `DataCommand`s on keys and fields, except scans of all keys. Includes subcommands, such as `object|encoding`.
    public static let adapted: [LeaderCommand] = []
}
