// Having a node check its disks.

import KVBase
import WireProtocol

extension NodeConnection {
    /// Returns the scrub status of each disk of the node at `address` (its RPC `host:port`). If `starts` is true, the
    /// node first starts a scrub on each disk that has none running.
    public static func scrub(
        address: String, starts: Bool, identity: ClientIdentity? = nil, deadline: Deadline
    ) throws(ClientError) -> [ScrubStatus] {
        let socket = try BlockingSocket(
            address: address, security: identity?.context, deadline: deadline)
        var received: Bytes = []
        let peer = try ClientHandshake.exchange(socket, &received, deadline: deadline)
        guard peer.role == .node else {
            throw ClientError(
                .answered(.invalidRequest), "\(address) is a \(peer.role), not a node")
        }
        var writer = ByteWriter()
        Frame.append(.scrubRequest, to: &writer) {
            ScrubRequest(starts: starts).encode(into: &$0)
        }
        try socket.send(writer.take(), deadline: deadline)
        while true {
            let (kind, body) = try ClientHandshake.readFrame(socket, &received, deadline)
            // A node also sends leader announcements on every connection.
            guard kind == .scrubStatus else { continue }
            do throws(DatabaseError) {
                return try ByteReader.decode(body) { (reader) throws(DatabaseError) in
                    try reader.readList(elementBytesMin: 33) { (reader) throws(DatabaseError) in
                        try ScrubStatus(from: &reader)
                    }
                }
            } catch {
                throw ClientError(
                    .malformed, "invalid scrub report from \(address): \(error.message)")
            }
        }
    }
}
