// SCAN and DBSIZE silently leave out the keys that a user may not read.

import AdminAPI
import OperatorClient
import RESP
import SecurityCore
import ShardCore

extension Cluster {
    /// Whether the user of this connection may read every key of a database; nil if that cannot be determined.
    func mayReadAllKeys(of database: DatabaseID, at router: RouterConnection) -> Bool? {
        guard let name = (try? router.call(redis("ACL", "WHOAMI"), deadline: deadline))?.text,
            let users = try? call(API.ListUsers()).users
        else { return nil }
        // The user `default` is unrestricted until it is created.
        guard let user = users.first(where: { $0.name == name }) else { return true }
        return user.rules.contains {
            guard $0.pattern == "*", let (permissions, scope) = AccessRule.parse(rights: $0.rights)
            else { return false }
            return permissions.contains(.read)
                && (scope == .everywhere || scope == .database(database.number))
        }
    }
}
