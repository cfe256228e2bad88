import Checksum
import KVBase
import ReplicationCore

/// What a frame carries. Raw values are on the wire: never renumber.
public enum FrameKind: UInt8, Sendable {
    /// The first frame from each side, which identifies the sender (`Hello`).
    case hello = 1
    /// Router to node: operations, each preceded by a 4-byte token.
    case requests = 2
    /// Node to router: responses, matched to requests by token.
    case responses = 3
    /// Node to node: replication messages of many groups.
    case peerMessages = 4
    /// Node to node: one piece of a snapshot, and its acknowledgement.
    case snapshotChunk = 5
    case snapshotAck = 6
    /// Node to controller: a `NodeRegistration`. The next four kinds are the controller's response, the node's
    /// heartbeats, the controller's commands and their outcomes.
    case register = 7
    case registered = 8
    case nodeHeartbeat = 9
    case nodeCommands = 10
    case commandOutcomes = 11
    /// Node or router to controller: subscribes to the cluster map. The controller then sends each
    /// `MapUpdate`.
    case watchMap = 12
    case mapUpdate = 13
    /// Any client to controller: an admin request in JSON. The reply is an `adminResponse`, which `adminPiece` frames
    /// precede if it is large.
    case adminRequest = 14
    case adminResponse = 15
    /// Node or router to controller: names a node that refused or reset a connection.
    case unreachable = 16
    /// In either direction: the sender is about to close the connection, with an error code (1
    /// byte) and a message.
    case goodbye = 17
    /// Router to controller: create or drop a table, and the response.
    case tableRequest = 18
    case tableResponse = 19
    /// Node to router: announces that the node now leads and serves a group (`GroupLeader`). Routers thereby learn of a
    /// new leader without waiting for a controller.
    case leaderNotice = 20
    /// Node to node: a read of a moving shard's records, and the response.
    case shardRead = 21
    case shardRecords = 22
    /// Operator tool to node, no body: requests the node's inventory. The response is a series of `inventory` frames:
    /// one with the `NodeInventory` without its replicas, one for each `ReplicaInventory`, and an empty frame at the
    /// end.
    case inventoryRequest = 23
    case inventory = 24
    /// Node to router, no body: the last frame before a clean shutdown. Requests without a response
    /// by now were not executed, and never will be.
    case finished = 25
    /// Controller to node or router: whether the sender is the active controller, or else which controller is
    /// (`ControllerRole`).
    case controllerRole = 40
    /// Controller to controller: names the sender and the replica that it wants to reach
    /// (`ControllerIntroduction`). That replica responds with its id.
    case introduction = 41
    case introduced = 42
    /// Client to server: measures the round trip and the peer's clock (`Ping`, `Pong`).
    case ping = 43
    case pong = 44
    /// Operator tool to node: starts or queries a disk scrub (`ScrubRequest`). The response is a
    /// list of `ScrubStatus`.
    case scrubRequest = 45
    case scrubStatus = 46
    /// Controller to operator tool: one part of a response that exceeds a frame. The last part is
    /// an `adminResponse`.
    case adminPiece = 47
    /// Router to node: asks for the outcome of writes sent to a former leader (`WriteInquiry`). The response,
    /// `writeOutcomes`, is group 4, the leader's term 8, and a sequence of (serial 4, `Response`, count 1), with sizes
    /// in bytes. After a nonzero count comes the key's previous record: its sequencer 16, and its value as
    /// `OperationCode.readRecord` returns it. The count is the number of bytes of that value that precede what a `get`
    /// would return.
    case writeInquiry = 48
    case writeOutcomes = 49
    /// Controller to daemon: the cluster's current `SecurityState`.
    case security = 50
    /// Any client to controller, over TLS only: requests a certificate (`AdmissionRequest`). The
    /// response is an error field, followed by an `Admission` on success.
    case admission = 51
    case admitted = 52
    /// Client to server: asks to switch this plaintext connection to TLS. The server responds with the same kind of
    /// frame, which says whether it agrees; if so, TLS begins with the next byte. The client sends nothing more until
    /// that response.
    case secure = 53
    /// In either direction, over TLS: the sender has a new certificate (`CertificateUpdate`).
    case renewed = 54
    /// Node to node: how far groups' changes are in the data backup (`BackupProgress`).
    case backupProgress = 55
    /// Router or node to node: requests to the replicas of a quorum shard (`QuorumRequest`), and
    /// their responses (`QuorumReply`) on the same connection. Both are sequences in any order.
    case quorumRequests = 56
    case quorumResponses = 57
    /// Router to controller, if `ControllerRole.wantsClientHeat` is set: the load by client, a sequence of
    /// `ClientHeat`.
    case clientHeat = 58
    /// Node to node: a request for blocks of records in a bulk transfer. The response comes in `pullResponse` frames.
    /// Both use a dedicated connection.
    case pullRequest = 59
    case pullResponse = 60
    /// Node to node: replicas of one group coordinate a bulk transfer.
    case transferNotice = 61
    /// Controller to router: the router's share of every quota, a sequence of `QuotaShare`.
    case quotaShares = 62
    /// Router to controller, while there are quotas: a sequence of `QuotaUsage`, which omits idle quotas.
    case quotaUsage = 63
    /// Node or router to each controller whose hello supports it: a `TelemetryMessage`.
    case telemetry = 64
    /// Node to node: the request latency that release 0.5 reports. It is ignored.
    case strain = 65
    /// Router to the active controller: the pairs of shards that transactions need to be in the
    /// same group (`LinkReport`).
    case transactionLinks = 66
    /// Node to router: the CPU time that the node spent on requests, sent before their
    /// responses. A sequence of `RequestCost`.
    case requestCosts = 67
    /// Router to every controller: a sequence of `ShardingReport`.
    case shardingReports = 80
    /// Router to node: the blocked commands that have ended, a sequence of `WaitCancellation`.
    case waitCancellations = 68
    /// Node to router: the blocked commands that must stop waiting, a sequence of `WaitNotice`.
    case waitNotices = 69
    /// Node to router: extra amounts to charge to quotas for requests, sent before their
    /// responses. A sequence of `Surcharge`.
    case surcharges = 75
    /// Between router and node: asks for parts of the commands or replies of a program that is
    /// too large for one frame (`PieceRequest`). Each part comes in a `piece` frame.
    case pieceRequest = 90
    case piece = 91
    /// Router to node: asks the node to kill long-running scripts (`ScriptKill`). The response
    /// is a `scriptKillOutcome`.
    case scriptKill = 92
    case scriptKillOutcome = 93
    /// Router to the pub/sub hub (`HubInput`), and back (`HubEvent`).
    case hubInput = 70
    case hubEvent = 71
    /// Between nodes and controllers that support format version 8: how far the disks of both sides have come
    /// (`WitnessStatement`).
    case witness = 94
    /// Controller to node, or node to operator tool, from format version 8: one piece of a `MetadataCopy`.
    case metadataCopy = 100
    /// Operator tool to node, from format version 8: requests the node's copy of the metadata. The body is 1 for all
    /// of it, or 0 for its header. A node without a copy responds with an empty `metadataCopy` frame.
    case metadataCopyRequest = 101
    /// Node to controller, from format version 8: a `NodeHeartbeat` that `omitsSleeping`.
    case briefHeartbeat = 102
}

/// A frame is a header of 12 bytes (body length 4, CRC32C of the rest of header and body 4, kind 1,
/// protocol version 1, format versions 2) and a body of at most `Limits.frameBytesMax`.
public enum Frame {
    public static let headerByteCount = 12
    public static let version: UInt8 = 1

    /// Appends one frame whose body `body` writes.
    public static func append(
        _ kind: FrameKind, to writer: inout ByteWriter, _ body: (inout ByteWriter) -> Void
    ) {
        let start = begin(kind, in: &writer)
        body(&writer)
        end(start, in: &writer)
    }

    /// Writes a frame header, and returns the offset to pass to `end` after the body. Only a hello carries
    /// `formatVersions`, in two header bytes that are otherwise unused.
    public static func begin(
        _ kind: FrameKind, formatVersions: FormatVersionRange? = nil, in writer: inout ByteWriter
    ) -> Int {
        let start = writer.count
        writer.write(UInt32(0))
        writer.write(UInt32(0))
        writer.write(kind.rawValue)
        writer.write(version)
        writer.write(formatVersions?.highest ?? 0)
        writer.write(formatVersions?.lowest ?? 0)
        return start
    }

    /// Fills in the length and checksum of the frame that `begin` started at the offset `start`. Precondition: the body
    /// has at most `Limits.frameBytesMax` bytes.
    public static func end(_ start: Int, in writer: inout ByteWriter) {
        let bodyCount = writer.count - start - headerByteCount
        precondition(bodyCount >= 0 && bodyCount <= Limits.frameBytesMax)
        writer.patch(UInt32(bodyCount), at: start)
        let checksum = writer.bytes.withUnsafeBytes { bytes in
            crc32c(UnsafeRawBufferPointer(rebasing: bytes[(start + 8)...]))
        }
        writer.patch(checksum, at: start + 4)
    }

    /// Ends a frame of concatenated messages, the last of which begins at the offset `lastMessage`. If that message
    /// makes the frame too large, it gets a frame of its own. Precondition: it fits one, and so do the others together.
    public static func end(
        _ start: Int, of kind: FrameKind, lastMessage: Int, in writer: inout ByteWriter
    ) {
        guard writer.count - start - headerByteCount > Limits.frameBytesMax else {
            return end(start, in: &writer)
        }
        let message = writer.take(from: lastMessage)
        end(start, in: &writer)
        append(kind, to: &writer) { $0.writeRaw(message) }
    }

    /// Parses the frame at the start of `buffer`, or returns nil if it is incomplete. `levels` is the range of format
    /// versions in the header, or nil if the sender gave none.
    public static func parse(_ buffer: UnsafeRawBufferPointer) throws(DatabaseError)
        -> (
            kind: FrameKind, levels: FormatVersionRange?, body: UnsafeRawBufferPointer,
            byteCount: Int
        )?
    {
        guard buffer.count >= headerByteCount else { return nil }
        let bodyCount = Int(
            UInt32(littleEndian: buffer.loadUnaligned(fromByteOffset: 0, as: UInt32.self)))
        guard bodyCount <= Limits.frameBytesMax else {
            throw DatabaseError(.malformed, "protocol error: invalid frame of \(bodyCount) bytes")
        }
        guard buffer[9] == version else {
            throw DatabaseError(
                .malformed,
                "protocol error: unsupported frame version \(buffer[9]), expected \(version)")
        }
        guard let kind = FrameKind(rawValue: buffer[8]) else {
            throw DatabaseError(.malformed, "protocol error: unknown frame kind \(buffer[8])")
        }
        let total = headerByteCount + bodyCount
        guard buffer.count >= total else { return nil }
        let expected = UInt32(
            littleEndian: buffer.loadUnaligned(fromByteOffset: 4, as: UInt32.self))
        guard crc32c(UnsafeRawBufferPointer(rebasing: buffer[8..<total])) == expected else {
            var error = DatabaseError(.malformed, "wrong checksum of a frame of kind \(kind)")
            error.reason = .checksumMismatch
            throw error
        }
        let formatVersions =
            buffer[10] > 0 ? FormatVersionRange(lowest: buffer[11], highest: buffer[10]) : nil
        let body = UnsafeRawBufferPointer(rebasing: buffer[headerByteCount..<total])
        return (kind, formatVersions, body, total)
    }

    /// Returns the total size of the frame at the start of `buffer`; nil until its header is
    /// complete.
    public static func expectedByteCount(_ buffer: UnsafeRawBufferPointer) -> Int? {
        guard buffer.count >= headerByteCount else { return nil }
        return headerByteCount
            + Int(UInt32(littleEndian: buffer.loadUnaligned(fromByteOffset: 0, as: UInt32.self)))
    }
}

/// The first frame of each side of a connection.
public struct Hello: Hashable, Sendable {
    public enum Role: UInt8, Sendable {
        case node = 1
        case router = 2
        case controller = 3
        case operatorTool = 4
        /// A daemon or user that has no valid certificate, and asks for one.
        case joiner = 5
    }

    public var role: Role
    /// The random cluster id, or 0 while it is unknown. A connection between peers with different nonzero ids is
    /// refused.
    public var cluster: UInt64
    /// The sender's id, if it is a node.
    public var node: NodeID
    /// The node that the sender wants to reach, or `.none` for any. A different node, which may have taken over the
    /// address, closes the connection.
    public var expects: NodeID
    /// The sender's name for logs, such as `node-1` or `router-1`.
    public var name: String
    /// From a router: its client address and admin address. From a controller: its admin address, and that address's
    /// scheme, `http` or `https`.
    public var addresses: [String]
    /// The sender's program version, for display.
    public var version: String
    /// The format versions that the sender supports, starting at its cluster's finalized version.
    public var formatVersions: FormatVersionRange
    /// Whether the sender, as a node or router, sends `telemetry` frames, or as a controller
    /// accepts them.
    public var supportsTelemetry: Bool

    private static let addressesMax = 2
    /// The feature name that stands for `supportsTelemetry`. In the hello's list of strings, feature names follow the
    /// version, and unknown names are ignored.
    private static let telemetryFeature = "telemetry"

    public init(
        role: Role, cluster: UInt64, node: NodeID = .none, expects: NodeID = .none, name: String,
        addresses: [String] = [], version: String = "",
        formatVersions: FormatVersionRange = .supported(),
        supportsTelemetry: Bool = false
    ) {
        precondition(addresses.count <= Self.addressesMax)
        self.role = role
        self.cluster = cluster
        self.node = node
        self.expects = expects
        self.name = name
        self.addresses = addresses
        self.version = version
        self.formatVersions = formatVersions
        self.supportsTelemetry = supportsTelemetry
    }

    /// The sender as a witness of other daemons' disks. Nil for other roles, and for a release without witnesses.
    public var witness: Witness.Peer? {
        guard formatVersions.highest >= FormatVersion.witnesses.rawValue else { return nil }
        return role == .node ? .node(name) : role == .controller ? .controller(name) : nil
    }

    public func append(to writer: inout ByteWriter) {
        let start = Frame.begin(.hello, formatVersions: formatVersions, in: &writer)
        writer.write(role.rawValue)
        writer.write(cluster)
        writer.write(node)
        writer.write(expects)
        writer.write(name)
        // The layout is frozen: later fields are further elements of the list.
        let padding = Array(repeating: "", count: Self.addressesMax - addresses.count)
        let features: [String] = supportsTelemetry ? [Self.telemetryFeature] : []
        let texts: [String] = addresses + padding + [version] + features
        writer.write(list: texts) { writer, text in writer.write(text) }
        Frame.end(start, in: &writer)
    }

    /// Decodes the body of a hello frame, whose header has `formatVersions`.
    public init(from reader: inout ByteReader, formatVersions: FormatVersionRange?)
        throws(DatabaseError)
    {
        self.formatVersions = formatVersions ?? .unstated
        role = try reader.readEnum()
        cluster = try reader.readUInt64()
        node = try reader.read()
        expects = try reader.read()
        name = try reader.readString()
        var texts = try reader.readList(elementBytesMin: 4) { (reader) throws(DatabaseError) in
            try reader.readString()
        }
        version = texts.count > Self.addressesMax ? texts[Self.addressesMax] : ""
        supportsTelemetry = texts.dropFirst(Self.addressesMax + 1).contains(Self.telemetryFeature)
        texts.removeLast(max(0, texts.count - Self.addressesMax))
        while texts.last?.isEmpty == true { texts.removeLast() }
        addresses = texts
    }
}
