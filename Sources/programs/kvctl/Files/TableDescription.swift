// The table that a name currently refers to, according to a router.

import KVBase
import OperatorClient
import RESP

struct TableDescription {
    /// Never reused within a cluster. Also changes with a swap that is undone.
    let id: String
    let hasLeader: Bool
    let keepsConflicts: Bool

    /// Nil if there is no such table.
    init?(of name: Bytes, at router: RouterConnection, deadline: Deadline) throws(Failure) {
        let reply: RESPReply
        do throws(ClientError) {
            reply = try router.call([Bytes("KV.DESCRIBE".utf8), name], deadline: deadline)
        } catch {
            guard LegacyText.isMissingTable(error.message) else { throw Failure(error) }
            return nil
        }
        // Alternating names and values.
        let fields = reply.elements ?? []
        func field(_ name: String) -> String? {
            stride(from: 0, to: fields.count - 1, by: 2).first { fields[$0].text == name }
                .flatMap { fields[$0 + 1].text }
        }
        guard let id = field("id") else {
            throw Failure(.failure, "protocol error: unexpected response from the router: \(reply)")
        }
        self.id = id + (field("swapped-at").map { "@\($0)" } ?? "")
        hasLeader = field("consistency") != "QUORUM"
        keepsConflicts = field("conflicts") == "KEEP"
    }
}
