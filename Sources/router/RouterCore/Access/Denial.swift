// A permission that a command needs and its user lacks.

import KVBase
import LeaderCommands
import RESP
import SecurityCore
import ShardCore

enum Denial {
    /// The command with this name needs a role, or a permission on all keys.
    case command(String)
    case key(Bytes, TablePermissions)
    /// The command would create this database.
    case creation(DatabaseID)

    /// The text for the log. It omits the key, which may contain personal data.
    var reason: String {
        switch self {
        case .command(let name): "no permission to run '\(name)'"
        case .key(_, let wanted): "missing permission \(wanted.text)"
        case .creation(let database): "no permission to create database \(database)"
        }
    }

    func write(user: String, into writer: inout RESPWriter) {
        switch self {
        case .command(let name):
            writer.error("NOPERM", "User \(user) has no permissions to run the '\(name)' command")
        case .key(let key, let wanted):
            key.withUnsafeBytes { writer.missingPermissions(wanted, on: $0) }
        case .creation(let database):
            writer.error(
                "NOPERM",
                "database \(database) does not exist yet, and user \(user) has no permissions to"
                    + " create it")
        }
    }
}
