// The table that a name currently refers to, according to a router.

import KVBase
import OperatorClient
import RESP

struct TableDescription {
    /// The table's ID, which is never reused. It also changes each time the table is swapped with another table, even
    /// if the swap is undone.
    let id: String
    let hasLeader: Bool
    let keepsConflicts: Bool
    /// Whether the table's partitioning, engine or `acks` differ from the defaults.
    let hasOptions: Bool
    /// Whether the name is that of a paged hash, which a router of release 0.5 describes like a table.
    let isPagedHash: Bool

    /// Asks `router` to describe the table `name`. Returns nil if there is no such table.
    init?(
        of name: Bytes, at router: RouterConnection, deadline: Deadline
    ) throws(Failure) {
        let reply: RESPReply
        do throws(ClientError) {
            reply = try router.call([Bytes("KV.DESCRIBE".utf8), name], deadline: deadline)
        } catch {
            guard FrozenText.isMissingTable(error.message) else { throw Failure(error) }
            return nil
        }
        try self.init(reply)
        if isPagedHash { return nil }
    }

    /// Parses the reply to KV.DESCRIBE.
    init(_ reply: RESPReply) throws(Failure) {
        func field(_ name: String) -> String? { reply.member(name)?.text }
        guard let id = field("id") else {
            throw Failure(.failure, "protocol error: unexpected response from the router: \(reply)")
        }
        self.id = id + (field("swapped-at").map { "@\($0)" } ?? "")
        isPagedHash = field("stored-in") != nil
        hasLeader = field("consistency") != "QUORUM"
        keepsConflicts = field("conflicts") == "KEEP"
        let defaults = ["partition": "RANGE", "engine": "LSM", "acks": "MAJORITY"]
        hasOptions = defaults.contains { field($0.key)?.uppercased() ?? $0.value != $0.value }
    }
}
