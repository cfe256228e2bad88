import AdminAPI
import OperatorClient
import SecurityCore
import ShardCore

/// Manages users, their passwords and their permissions.
enum UserCommands {
    private static let userName = Positional(name: "NAME", kind: .user)
    private static let allow = Flag.option(
        "allow", "PATTERN=PERMS",
        "permissions on matching tables and keys: read, write, create, drop, or all; PERMS@N limits them to database N, and PERMS@channels to pub/sub; may be repeated"
    )
    private static let role = Flag.option(
        "role", "ROLE", choices: OperatorRole.allCases.map(\.name) + ["none"],
        "the user's role in administering the cluster")

    static let commands: [Command] = [
        Command(
            path: ["user", "list"], summary: "list users with their roles and permissions",
            examples: ["user list --dir /tmp/rk"],
            run: Command.showing(API.ListUsers()) { UserReport.lines($0.users, $1) }),
        Command(
            path: ["user", "add"], summary: "create a user; prompts for the password",
            details: """
                Roles control administration: viewer reads cluster state, operator runs the cluster,
                and admin may also delete data and manage users. No role gives access to records:
                reading or writing them, even with kvctl, needs permissions (--allow).
                """,
            positionals: [Positional(name: "NAME")],
            flags: [
                role, allow, PasswordInput.flag,
                .toggle("no-password", "authenticate by certificate (mTLS) only"),
            ],
            examples: [
                "user add anna --role operator --dir /tmp/rk",
                "user add shop --allow 'shop:*=read,write,create' --password-file - --dir /tmp/rk",
                "user add cache --allow '*=all@3' --allow 'cache:*=all@channels' --dir /tmp/rk",
            ],
            run: addUser),
        Command(
            path: ["user", "set"],
            summary: "change a user's role or permissions, effective immediately",
            positionals: [userName],
            flags: [
                role, allow,
                .option("deny", "PATTERN", "remove the permission rule with this pattern"),
                .option(
                    "scope", "N|channels",
                    "the scope of the rules that --deny removes, and of --allow rules without one"),
                .toggle("off", "disable the user"), .toggle("on", "enable the user"),
            ],
            examples: [
                "user set anna --role admin --dir /tmp/rk",
                "user set shop --allow 'cart:*=all' --deny 'shop:*' --dir /tmp/rk",
                "user set shop --deny '*' --scope 3 --dir /tmp/rk",
            ],
            run: setUser),
        Command(
            path: ["user", "password"], summary: "change or rotate a user's password",
            details: """
                The old password stops working immediately. To rotate without downtime, use --keep-old,
                give clients the new password, then use --revoke-old.
                """,
            positionals: [userName],
            flags: [
                PasswordInput.flag, .toggle("keep-old", "keep the previous password valid too"),
                .toggle("revoke-old", "revoke all but the newest password"),
                .toggle("none", "remove all passwords"),
            ],
            examples: [
                "user password anna --dir /tmp/rk", "user password shop --keep-old --dir /tmp/rk",
            ],
            run: setPassword),
        Command(
            path: ["user", "remove"], summary: "remove a user and revoke access immediately",
            positionals: [userName], flags: [.yes],
            examples: ["user remove anna --yes --dir /tmp/rk"], run: removeUser),
    ]

    /// Converts `--allow` and `--deny` to the API's rules: pairs of a pattern and its permissions with their scope.
    /// `--deny` yields empty permissions. `common` is the scope of the rules that name none.
    private static func rules(_ invocation: Invocation, in common: AccessRule.Scope = .everywhere)
        throws(Failure) -> [[String]]
    {
        var rules: [[String]] = []
        for text in invocation.strings("allow") {
            // The pattern may itself contain `=`.
            let separatorIndex = text.lastIndex(of: "=") ?? text.endIndex
            let rights = text[separatorIndex...].dropFirst()
            let permissions = rights.prefix { $0 != "@" }
            guard TablePermissions(permissions) != nil else {
                throw invocation.usage(
                    "--allow takes PATTERN=PERMS, such as 'shop:*=read,write', not '\(text)'")
            }
            let scope =
                permissions == rights
                ? common : try scope(rights[permissions.endIndex...].dropFirst(), invocation)
            rules.append([String(text[..<separatorIndex]), permissions + scope.suffix])
        }
        for pattern in invocation.strings("deny") { rules.append([pattern, common.suffix]) }
        return rules
    }

    private static func scope(_ text: some StringProtocol, _ invocation: Invocation)
        throws(Failure) -> AccessRule.Scope
    {
        let scopes = DatabaseID.all.map { AccessRule.Scope.database($0.number) } + [.channels]
        guard let scope = AccessRule.Scope(text), scopes.contains(scope) else {
            throw invocation.usage(
                "a rule's scope must be a database from 0 to \(DatabaseID.count - 1) or channels, "
                    + "not '\(text)'")
        }
        return scope
    }

    private static func addUser(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let name = invocation.positionals[0]
        var change = API.ChangeUser(
            name: name, isNew: true, role: invocation.string("role"), rules: try rules(invocation))
        let cluster = try Cluster(invocation)
        if !invocation.has("no-password") {
            // Fail before prompting for a password.
            if try cluster.call(API.ListUsers()).users.contains(where: { $0.name == name }) {
                throw Failure(
                    .refused, "user \(name) already exists; see: kvctl user set --help")
            }
            change.password = "only"
            change.secret = UserChange.verifier(
                of: try PasswordInput.read(invocation, of: name, isNew: true))
        }
        return report(try UserChange.apply(change, cluster), invocation)
    }

    private static func setUser(_ invocation: Invocation) throws(Failure) -> ExitCode {
        var common = AccessRule.Scope.everywhere
        if let text = invocation.string("scope") { common = try scope(text, invocation) }
        var change = API.ChangeUser(
            name: invocation.positionals[0], role: invocation.string("role"),
            rules: try rules(invocation, in: common))
        try invocation.require(
            common == .everywhere || change.rules != [], "--scope requires --allow or --deny")
        try invocation.require(
            !invocation.has("on") || !invocation.has("off"),
            "--on and --off cannot be used together")
        if invocation.has("on") || invocation.has("off") {
            change.enabled = invocation.has("on")
        }
        try invocation.require(
            change.role != nil || change.enabled != nil || change.rules != [],
            "nothing to change: pass --role, --allow, --deny, --on or --off")
        return report(try UserChange.apply(change, Cluster(invocation)), invocation)
    }

    private static func setPassword(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let name = invocation.positionals[0]
        let modes = ["keep-old", "revoke-old", "none"].filter { invocation.has($0) }
        try invocation.require(
            modes.count < 2, "--\(modes[0]) and --\(modes[1]) cannot be used together")
        let cluster = try Cluster(invocation)
        var change = API.ChangeUser(name: name)
        switch modes.first {
        case "revoke-old": change.password = "newest"
        case "none": change.password = "none"
        default:
            let users = try cluster.call(API.ListUsers()).users
            guard users.contains(where: { $0.name == name }) else {
                throw Failure(.refused, "there is no user \(name); see: kvctl user list")
            }
            let password = try PasswordInput.read(invocation, of: name, isNew: true)
            change.password = modes.isEmpty ? "only" : "beside"
            change.secret = UserChange.verifier(of: password)
        }
        return report(try UserChange.apply(change, cluster), invocation)
    }

    private static func removeUser(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let name = invocation.positionals[0]
        let cluster = try Cluster(invocation)
        try invocation.confirmation.require(
            "user \(name) will be removed and lose access immediately", word: name)
        try cluster.call(API.RemoveUser(name: name))
        return invocation.output.print(
            ["name": .string(name), "removed": true], line: "removed user \(name)")
    }

    private static func report(_ user: APIReply<UserView>, _ invocation: Invocation) -> ExitCode {
        invocation.output.print(user) { UserReport.lines([$0], $1) }
    }
}

enum UserReport {
    static func lines(_ users: [UserView], _ palette: Palette) -> [String] {
        guard !users.isEmpty else { return ["there are no users"] }
        let columns: [TextTable.Column] = [
            "USER", "ROLE", "STATE", .number("PASSWORDS"), "PERMISSIONS",
        ]
        return palette.table(users, columns) { user in
            let rules = user.rules.map { "\($0.pattern)=\($0.rights)" }
            return [
                user.name, user.role.value ?? "-",
                user.enabled ? palette.good("on") : palette.warning("off"),
                "\(user.passwords)", rules.isEmpty ? "-" : rules.joined(separator: " "),
            ]
        }
    }
}
