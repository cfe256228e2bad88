import KVBase
import RESP
import RedisCommands
import SecurityCore
import ShardCore

extension CommandTable {
    static let userCommands: [CommandDefinition] =
        container("acl", .server, "inspect users and their permissions") + [
            CommandDefinition(
                name: "acl|whoami", arity: 2, group: .server, access: .nothing,
                summary: "return the user of this connection"
            ) { session, _ in
                let name = session.connection.userName
                session.pipeline.reply { $0.bulk(name) }
            },
            CommandDefinition(
                name: "acl|users", arity: 2, group: .server, access: .clients(.viewer),
                summary: "list all user names"
            ) { session, _ in
                let users = session.userCommands.knownUsers
                session.pipeline.reply { writer in
                    writer.array(count: users.count)
                    for user in users { writer.bulk(user.name) }
                }
            },
            CommandDefinition(
                name: "acl|list", arity: 2, group: .server, access: .clients(.viewer),
                summary: "list users with their permissions, without passwords"
            ) { session, _ in
                let users = session.userCommands.knownUsers
                session.pipeline.reply { writer in
                    writer.array(count: users.count)
                    for user in users { writer.bulk(user.line) }
                }
            },
            CommandDefinition(
                name: "acl|getuser", arity: 3, group: .server, access: .clients(.viewer),
                syntax: "user", summary: "return a user's permissions, or nil"
            ) { $0.userCommands.describeUser($1) },
            CommandDefinition(
                name: "acl|cat", arity: -2, group: .server, access: .nothing, syntax: "[category]",
                summary: "list the command categories, or the commands in one category"
            ) { $0.userCommands.listCategories($1) },
        ]
        + [("setuser", "user [rule [rule ...]]"), ("deluser", "user [user ...]")].map {
            CommandDefinition(
                name: "acl|\($0.0)", arity: -3, group: .server, access: .nothing, syntax: $0.1,
                summary: "not supported: manage users with kvctl user"
            ) { session, _ in
                session.pipeline.reply(
                    DatabaseError(
                        .invalidRequest,
                        "users belong to the cluster, not to one router: create, change and"
                            + " drop them with 'kvctl user', which takes effect at all routers within"
                            + " a second"))
            }
        }
}

/// A user's properties, in the form in which ACL LIST and ACL GETUSER show them.
private struct ShownUser {
    var name: String
    var isEnabled: Bool
    var passwordCount: Int
    /// Whether the user needs no password.
    var isOpen: Bool
    var rules: [AccessRule]

    var flags: [String] { [isEnabled ? "on" : "off"] + (isOpen ? ["nopass"] : []) }

    /// The user's key patterns that apply in all databases, in Redis ACL syntax.
    var keys: String { patterns(in: .everywhere, marker: "~") }
    var channels: String { patterns(in: .channels, marker: "&") }

    /// The user's key patterns that apply in one database only, by database. ACL shows them as selectors.
    var selectors: [(database: DatabaseID, keys: String)] {
        DatabaseID.all.map { ($0, patterns(in: .database($0.number), marker: "~")) }
            .filter { !$0.1.isEmpty }
    }

    /// Formats the user's rules of one scope in Redis ACL syntax: each as `marker` followed by its pattern. A rule that
    /// does not grant all permissions is preceded by `%` and the letters of those that it grants: `R` (read), `W`
    /// (write), `C` (create) and `D` (drop).
    private func patterns(in scope: AccessRule.Scope, marker: String) -> String {
        rules.filter { $0.scope == scope }.map { rule in
            let pattern = marker + String(decoding: rule.pattern.bytes, as: UTF8.self)
            guard rule.permissions != .all else { return pattern }
            let letters: [(TablePermissions, String)] = [
                (.read, "R"), (.write, "W"), (.create, "C"), (.drop, "D"),
            ]
            let own = letters.filter { rule.permissions.contains($0.0) }.map(\.1).joined()
            return "%\(own)\(pattern)"
        }.joined(separator: " ")
    }

    /// The command rule that ACL shows for every user. It allows all commands, because permissions apply to keys.
    static let commands = "+@all"
    /// The text that ACL shows instead of a password or its hash.
    static let hidden = "(hidden)"

    var line: String {
        let passwords = Array(repeating: "#\(Self.hidden)", count: passwordCount)
        let scoped = selectors.map { "(db=\($0.database) \($0.keys) \(Self.commands))" }
        let parts = [
            ["user", name], flags, passwords, [keys, "resetchannels", channels, Self.commands],
            scoped,
        ]
        return parts.joined().filter { !$0.isEmpty }.joined(separator: " ")
    }
}

/// Runs the ACL subcommands that show the cluster's users.
struct UserCommands {
    let router: Router
    let connection: Connection
    let pipeline: Pipeline

    /// The users that the client may see, sorted by name. A user without a role sees only itself.
    fileprivate var knownUsers: [ShownUser] {
        let access = router.access
        var users = access.state.users.map {
            ShownUser(
                name: $0.name, isEnabled: $0.isEnabled, passwordCount: $0.passwords.count,
                isOpen: $0.name == User.defaultName && $0.passwords.isEmpty
                    && access.state.mode != .require, rules: $0.rules)
        }
        if access.state.user(named: User.defaultName) == nil {
            let isOpen = access.anonymousAccount != nil
            users.append(
                ShownUser(
                    name: User.defaultName, isEnabled: isOpen || router.settings.password != nil,
                    passwordCount: isOpen ? 0 : 1, isOpen: isOpen,
                    rules: [AccessRule(GlobPattern(Bytes("*".utf8)), .all)]))
        }
        let isAllowed = connection.has(.viewer)
        return users.filter { isAllowed || $0.name == connection.userName }.sorted {
            $0.name < $1.name
        }
    }

    fileprivate func describeUser(_ command: ParsedCommand) {
        let name = command.text(2)
        guard connection.has(.viewer) || name == connection.userName else {
            return pipeline.refuse(.command("acl|getuser"))
        }
        guard let user = knownUsers.first(where: { $0.name == name }) else {
            return pipeline.reply { $0.null() }
        }
        pipeline.reply { writer in
            writer.map(pairs: 6)
            writer.bulk("flags")
            writer.set(count: user.flags.count)
            for flag in user.flags { writer.bulk(flag) }
            writer.bulk("passwords")
            writer.array(count: user.passwordCount)
            for _ in 0..<user.passwordCount { writer.bulk(ShownUser.hidden) }
            writer.bulk("commands")
            writer.bulk(ShownUser.commands)
            writer.bulk("keys")
            writer.bulk(user.keys)
            writer.bulk("channels")
            writer.bulk(user.channels)
            writer.bulk("selectors")
            let selectors = user.selectors
            writer.array(count: selectors.count)
            for (database, keys) in selectors {
                writer.map(pairs: 4)
                for text in [
                    "commands", ShownUser.commands, "keys", keys, "channels", "", "databases",
                    "db=\(database)",
                ] { writer.bulk(text) }
            }
        }
    }

    fileprivate func listCategories(_ command: ParsedCommand) {
        guard command.count <= 3 else { return pipeline.reply(.wrongArity("acl|cat")) }
        let names: [String]
        if command.count == 2 {
            names = Set(CommandTable.specs.flatMap(\.categories)).sorted()
        } else {
            let wanted = command.text(2).lowercased()
            names = CommandTable.specs.filter { $0.categories.contains(wanted) }.map(\.name)
            guard !names.isEmpty else {
                return pipeline.reply(
                    DatabaseError(.invalidRequest, "Unknown category '\(wanted.prefix(32))'"))
            }
        }
        pipeline.reply { writer in
            writer.array(count: names.count)
            for name in names { writer.bulk(name) }
        }
    }
}

extension ClientSession {
    fileprivate var userCommands: UserCommands {
        UserCommands(router: router, connection: connection, pipeline: pipeline)
    }
}
