import KVBase
import ShardCore
import WireProtocol

/// Requests that go directly to a node, and so work without a controller.
public enum NodeConnection {
    /// Fetches the replicas and the cluster map that a node has stored. `address` is its RPC `host:port`.
    public static func inventory(
        address: String, identity: ClientIdentity? = nil, deadline: Deadline
    ) throws(ClientError) -> NodeInventory {
        var received: Bytes = []
        let (socket, peer) = try connect(to: address, identity, &received, deadline)
        var writer = ByteWriter()
        Frame.append(.inventoryRequest, to: &writer) { _ in }
        try socket.send(writer.take(), deadline: deadline)
        var inventory: NodeInventory?
        while true {
            let (kind, body) = try ClientHandshake.readFrame(socket, &received, deadline)
            // A node also sends leader announcements on every connection.
            guard kind == .inventory else { continue }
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

    /// Fetches the node's copy of the metadata, or returns nil if it has none. The object needs the role `admin`;
    /// without `withObject`, it is empty.
    public static func metadataCopy(
        address: String, withObject: Bool, identity: ClientIdentity?, deadline: Deadline
    ) throws(ClientError) -> MetadataCopy? {
        var received: Bytes = []
        let (socket, _) = try connect(to: address, identity, &received, deadline)
        var writer = ByteWriter()
        Frame.append(.metadataCopyRequest, to: &writer) { $0.write(withObject) }
        try socket.send(writer.take(), deadline: deadline)
        var pieces = MetadataCopyAssembler()
        while true {
            let (kind, body) = try ClientHandshake.readFrame(socket, &received, deadline)
            guard kind == .metadataCopy else { continue }
            if body.isEmpty { return nil }
            do throws(DatabaseError) {
                let copy = try ByteReader.decode(body) { (reader) throws(DatabaseError) in
                    try pieces.add(&reader)
                }
                if let copy { return copy }
            } catch {
                throw ClientError(error)
            }
        }
    }

    /// Returns the scrub status of each disk of the node at `address` (its RPC `host:port`). If `starts` is true, the
    /// node first starts a scrub on each disk that has none running.
    public static func scrub(
        address: String, starts: Bool, identity: ClientIdentity? = nil, deadline: Deadline
    ) throws(ClientError) -> [ScrubStatus] {
        var received: Bytes = []
        let (socket, _) = try connect(to: address, identity, &received, deadline)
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

    private static func connect(
        to address: String, _ identity: ClientIdentity?, _ received: inout Bytes,
        _ deadline: Deadline
    ) throws(ClientError) -> (BlockingSocket, Hello) {
        let socket = try BlockingSocket(
            address: address, security: identity?.context, deadline: deadline)
        let peer = try ClientHandshake.exchange(socket, &received, deadline: deadline)
        guard peer.role == .node else {
            throw ClientError(
                .answered(.invalidRequest), "\(address) is a \(peer.role), not a node")
        }
        return (socket, peer)
    }
}
