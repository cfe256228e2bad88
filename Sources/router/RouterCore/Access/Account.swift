// What a client may do, as one router sees it.

import KVBase
import SecurityCore

/// Of one user in one state of the cluster's security: all its sessions share it, and get another one when that changes.
final class Account: Sendable {
    let name: String
    let role: OperatorRole?
    let rules: [AccessRule]
    let rights: CompiledPermissions
    /// Of the user's current passwords.
    let verifiers: [Bytes]
    /// One of the cluster's users, and not whoever is held to none of them.
    let isUser: Bool
    /// May do everything with every name: nobody looks at names for it.
    let isFree: Bool

    init(_ user: User) {
        name = user.name
        role = user.role
        rules = user.rules
        rights = CompiledPermissions(rules)
        verifiers = user.passwords
        isUser = true
        isFree = rights.everywhere == .all
    }

    init(free name: String) {
        self.name = name
        role = .admin
        rules = [AccessRule(GlobPattern(Bytes("*".utf8)), .all)]
        rights = CompiledPermissions(rules)
        verifiers = []
        isUser = false
        isFree = true
    }
}
