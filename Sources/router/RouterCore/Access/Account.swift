import KVBase
import LeaderCommands
import RESP
import RedisCommands
import SecurityCore
import ShardCore

/// The permissions of one user. All its sessions share this object, and get a new one when security settings change.
final class Account: Sendable {
    /// The rules that apply in one database, or to the channels.
    private struct Grants {
        let rules: [AccessRule]
        let permissions: CompiledPermissions

        init(_ all: [AccessRule], in scope: AccessRule.Scope) {
            rules = all.applying(to: scope)
            permissions = CompiledPermissions(rules)
        }
    }

    let name: String
    let role: OperatorRole?
    let rules: [AccessRule]
    /// The verifiers of the user's current passwords.
    let verifiers: [Bytes]
    /// Whether the account belongs to one of the cluster's users, rather than to the implicit default user or a
    /// controller.
    let isUser: Bool
    /// Whether the account has all permissions on all keys and channels, so that the keys of its commands are not
    /// checked.
    let isFree: Bool
    /// The rules and permissions in each database, indexed by database number.
    private let databases: [Grants]
    private let channels: Grants
    private let hasScopes: Bool

    convenience init(_ user: User) { self.init(user, isUser: true) }

    convenience init(free name: String) {
        let everything = AccessRule(GlobPattern(Bytes("*".utf8)), .all)
        self.init(User(name: name, role: .admin, rules: [everything]), isUser: false)
    }

    private init(_ user: User, isUser: Bool) {
        (name, role, rules, verifiers) = (user.name, user.role, user.rules, user.passwords)
        self.isUser = isUser
        let common = Grants(user.rules, in: .everywhere)
        func grants(in scope: AccessRule.Scope) -> Grants {
            user.rules.contains { $0.scope == scope } ? Grants(user.rules, in: scope) : common
        }
        databases = DatabaseID.all.map { grants(in: .database($0.number)) }
        channels = grants(in: .channels)
        hasScopes = common.rules.count < user.rules.count
        isFree = common.permissions.everywhere == .all
    }

    func permissions(in database: DatabaseID) -> CompiledPermissions {
        databases[Int(database.number)].permissions
    }

    var channelPermissions: CompiledPermissions { channels.permissions }

    /// Whether this account's commands may create the database. Database 0 is always allowed, since it cannot be
    /// declared with other options.
    func mayCreate(_ database: DatabaseID) -> Bool {
        database == .zero || rules.allowCreating(database: database.number)
    }

    /// Attaches this account's access rules to `program`, so that the leader can check the commands that its scripts
    /// call. Does nothing if the account has all permissions.
    func restrict(_ program: inout Program, in database: DatabaseID) {
        guard !isFree else { return }
        program.rules = databases[Int(database.number)].rules
        if hasScopes { program.channelRules = channels.rules }
    }

    /// Returns the first permission that the user lacks on the keys or channels of a command sent with `database`
    /// selected, or nil if it lacks none.
    func denial(ofNamesIn command: ParsedCommand, _ id: CommandID, in database: DatabaseID)
        -> Denial?
    {
        if isFree { return nil }
        var granted =
            id.definition.spec.group == .pubsub ? channelPermissions : permissions(in: database)
        for (number, position) in id.definition.spec.keyPositions(of: command).enumerated() {
            if number == 1, let target = id.destinationDatabase(of: command) {
                granted = permissions(in: target)
            }
            let wanted =
                id.traits.handler == .program
                ? id.definition.spec.permissions(onName: number, of: command)
                : id.definition.spec.permissions(onName: number)
            if !granted.cover(wanted, on: command[position]) {
                return .key(command.bytes(position), wanted)
            }
        }
        return nil
    }
}

extension CommandID {
    /// Returns the database that the DB option of a valid COPY names; nil if there is no such option, or for any other
    /// command.
    fileprivate func destinationDatabase(of command: ParsedCommand) -> DatabaseID? {
        guard traits.handler == .exchange, case .store(.copy(let parse)) = definition.body else {
            return nil
        }
        return try? parse(command).database
    }
}
