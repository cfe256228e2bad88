import KVBase
import SecurityCore

/// The permissions of one user. All its sessions share this object, and get a new one when security settings change.
final class Account: Sendable {
    let name: String
    let role: OperatorRole?
    let rules: [AccessRule]
    let permissions: CompiledPermissions
    /// The verifiers of the user's current passwords.
    let verifiers: [Bytes]
    /// The account belongs to one of the cluster's users, rather than to the implicit default user.
    let isUser: Bool
    /// The account has all permissions on all keys, so the keys of its commands are not checked.
    let isFree: Bool

    init(_ user: User) {
        name = user.name
        role = user.role
        rules = user.rules
        permissions = CompiledPermissions(rules)
        verifiers = user.passwords
        isUser = true
        isFree = permissions.everywhere == .all
    }

    init(free name: String) {
        self.name = name
        role = .admin
        rules = [AccessRule(GlobPattern(Bytes("*".utf8)), .all)]
        permissions = CompiledPermissions(rules)
        verifiers = []
        isUser = false
        isFree = true
    }
}
