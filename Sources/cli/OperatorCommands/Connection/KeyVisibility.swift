// SCAN and DBSIZE silently leave out the keys that a user may not read.

import AdminAPI
import OperatorClient
import RESP
import SecurityCore

extension Cluster {
    /// Whether the user of this connection may read every key; nil if that cannot be determined.
    func mayReadAllKeys(at router: RouterConnection) -> Bool? {
        guard let name = (try? router.call(redis("ACL", "WHOAMI"), deadline: deadline))?.text,
            let users = try? call(API.ListUsers()).users
        else { return nil }
        // The user `default` is unrestricted until it is created.
        guard let user = users.first(where: { $0.name == name }) else { return true }
        return user.rules.contains {
            $0.pattern == "*" && TablePermissions($0.rights)?.contains(.read) == true
        }
    }
}
