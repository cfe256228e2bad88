import EventLoop
import KVBase
import NodeCore
import RPC
import StorageAPI
import WireProtocol

/// The response to a pull, before the checksums of its blocks are verified.
struct UnverifiedResponse: Sendable {
    var blocks: [Bytes] = []
    var summary: Bytes = []
    var sourceLimit = PeerLimit()

    func verified() throws(DatabaseError) -> Pulled {
        var opened: [RecordBlock] = []
        for block in blocks { opened.append(try RecordBlock(sealed: block)) }
        return Pulled(blocks: opened, summary: summary, sourceLimit: sourceLimit)
    }
}

/// The connection on which a node pulls records from one other node. It is separate from the replication connection, so
/// that replication never queues behind blocks of records. Any failure of the connection fails all its pulls.
final class PullLink {
    typealias Completion = (Result<UnverifiedResponse, DatabaseError>) -> Void

    private static let silenceMax = Nanoseconds.seconds(5)
    /// How long a pull may go without any response frame, even if the source still responds to pings, since its disk
    /// may hang.
    private static let stallMax = Nanoseconds.seconds(30)
    /// The most bytes accepted in response to one pull. It exceeds `PullRequest.bytesMax` to allow for framing, extra
    /// records and the summary.
    private static let responseBytesMax = 4 * PullRequest.bytesMax

    private struct Pull {
        var request: PullRequest
        var completion: Completion
        var heard: Instant
        var response = UnverifiedResponse()
        var byteCount = 0
    }

    private let loop: EventLoop
    private var client: RPCClient?
    private var pulls: [UInt64: Pull] = [:]
    private var nextToken: UInt64 = 0
    private var heard: Instant

    init(
        to address: SocketAddress, loop: EventLoop, transport: RPCTransport,
        hello: @escaping () -> Hello
    ) {
        self.loop = loop
        heard = loop.now
        client = RPCClient(transport: transport, address: address, hello: hello, delegate: self)
    }

    var isClosed: Bool { client == nil }

    /// Requests about `bytesMax` of records, and calls `completion` with the response. The link must be open.
    func pull(_ query: TransferMessage, bytesMax: Int, then completion: @escaping Completion) {
        nextToken += 1
        let request = PullRequest(
            token: nextToken, bytesMax: UInt32(clamping: bytesMax), query: query)
        if pulls.isEmpty { heard = loop.now }
        pulls[nextToken] = Pull(request: request, completion: completion, heard: loop.now)
        client?.connection?.send(.pullRequest) { request.encode(into: &$0) }
    }

    /// Closes the link if its source is silent, a pull has stalled or the link is idle. Pings the source during pulls.
    func closeIfSilent() {
        let now = loop.now
        // A pull may be queued at a source that is alive.
        if !pulls.isEmpty { client?.connection?.ping() }
        guard
            now - heard > Self.silenceMax
                || pulls.values.contains(where: { now - $0.heard > Self.stallMax })
        else { return }
        close(because: "the source replica of a data copy does not respond")
    }

    func close(because reason: String) {
        let failed = exchange(&pulls, with: [:])
        exchange(&client, with: nil)?.close()
        for (_, pull) in failed.sortedByKey {
            pull.completion(.failure(DatabaseError(.unavailable, reason)))
        }
    }
}

extension PullLink: RPCConnectionDelegate {
    func connectionDidOpen(_ connection: RPCConnection) {
        connection.didMeasure = { [weak self] _ in
            guard let self else { return }
            heard = loop.now
        }
        for (_, pull) in pulls.sortedByKey {
            connection.send(.pullRequest) { pull.request.encode(into: &$0) }
        }
    }

    func connection(
        _ connection: RPCConnection, didReceive kind: FrameKind, body: UnsafeRawBufferPointer
    ) throws(DatabaseError) {
        var reader = ByteReader(body)
        let token = try reader.readUInt64()
        guard kind == .pullResponse, let received = pulls[token]?.byteCount,
            received + body.count <= Self.responseBytesMax
        else {
            throw DatabaseError(
                .malformed, "protocol error: a \(kind) message matches no pending copy request")
        }
        heard = loop.now
        pulls[token]?.heard = heard
        pulls[token]?.byteCount += body.count
        switch try PullPart(from: &reader) {
        case .block(let block): pulls[token]?.response.blocks.append(block)
        case .summary(let piece): pulls[token]?.response.summary += piece
        case .end(let limit, let error):
            guard var pull = pulls.removeValue(forKey: token) else { return }
            pull.response.sourceLimit = limit
            pull.completion(error.map { .failure($0) } ?? .success(pull.response))
        }
    }

    func connectionDidClose(_ connection: RPCConnection, reason: DatabaseError?) {
        // The client retries in plain text where that is allowed.
        if reason?.code == .unauthenticated, connection.peer == nil { return }
        close(
            because: reason?.message
                ?? "data copy interrupted: the connection to the source node was closed")
    }
}
