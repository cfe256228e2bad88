// Changes a user for `user` and `security admin`.

import AdminAPI
import Cryptography
import KVBase
import OperatorClient

/// Builds and sends the requests that create or change a user.
enum UserChange {
    /// Returns the salted hash of `password` that the cluster stores, in hexadecimal. The password itself is not sent.
    static func verifier(of password: Bytes) -> String {
        HexText.encode(Password.verifier(of: password))
    }

    /// Sends the change; returns the user as it is now.
    static func apply(
        _ change: API.ChangeUser, _ cluster: Cluster
    ) throws(Failure) -> APIReply<UserView> {
        try cluster.call(change)
        let users = try cluster.call(API.ListUsers()).elements(\.users, "users")
        guard let user = users.first(where: { $0.name == change.name }) else {
            throw Failure(
                .failure, "user \(change.name) was changed, then removed by another request")
        }
        return user
    }
}
