// Asking a node what it knows of the cluster by itself.

import KVBase
import ShardCore
import WireProtocol

public enum NodeConnection {
    /// Fetches the replicas and the cluster map that a node has stored. `address` is its RPC `host:port`.
    public static func inventory(
        address: String, identity: ClientIdentity? = nil, deadline: Deadline
    ) throws(ClientError) -> NodeInventory {
        let socket = try BlockingSocket(
            address: address, security: identity?.context, deadline: deadline)
        var received: Bytes = []
        let peer = try ClientHandshake.exchange(socket, &received, deadline: deadline)
        guard peer.role == .node else {
            throw ClientError(
                .answered(.invalidRequest), "\(address) is a \(peer.role), not a node")
        }
        var writer = ByteWriter()
        Frame.append(.holdingsRequest, to: &writer) { _ in }
        try socket.send(writer.take(), deadline: deadline)
        var inventory: NodeInventory?
        while true {
            let (kind, body) = try ClientHandshake.readFrame(socket, &received, deadline)
            // A node also sends leader announcements on every connection.
            guard kind == .holdings else { continue }
            if body.isEmpty, let inventory { return inventory }
            do throws(DatabaseError) {
                if inventory == nil {
                    inventory = try ByteReader.decode(body) { (reader) throws(DatabaseError) in
                        try NodeInventory(headFrom: &reader)
                    }
                    inventory?.formatVersion = peer.formatVersions.lowest
                } else {
                    inventory?.replicas.append(
                        try ByteReader.decode(body) { (reader) throws(DatabaseError) in
                            try ReplicaInventory(from: &reader)
                        })
                }
            } catch {
                throw ClientError(
                    .malformed, "invalid replica list from \(address): \(error.message)")
            }
        }
    }
}
