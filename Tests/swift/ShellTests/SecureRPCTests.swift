import Cryptography
import EventLoop
import KVBase
import RPC
import SecurityCore
import TestKit
import Testing
import WireProtocol

/// Sends frames as soon as its connection is open, and keeps why that ended.
private final class Talker: RPCConnectionDelegate {
    var says: [FrameKind] = []
    private(set) var connection: RPCConnection?
    private(set) var heard: [FrameKind] = []
    private(set) var reasons: [DatabaseError?] = []
    var onChange: () -> Void = {}

    func connectionDidOpen(_ connection: RPCConnection) {
        self.connection = connection
        for kind in says { connection.send(kind) { _ in } }
        onChange()
    }
    func connection(
        _ connection: RPCConnection, didReceive kind: FrameKind, body: UnsafeRawBufferPointer
    ) throws(DatabaseError) {
        heard.append(kind)
        onChange()
    }
    func connectionDidClose(_ connection: RPCConnection, reason: DatabaseError?) {
        reasons.append(reason)
        onChange()
    }
}

@Suite struct SecureRPCTests {
    private let authority = TestAuthority()
    private let loop: EventLoop
    private let listening = Talker()

    init() throws {
        loop = try EventLoop()
        loop.stopInTime()
    }

    private static func identity(_ role: Hello.Role) -> Identity? {
        switch role {
        case .node: Identity(.node, "node")
        case .router: Identity(.router, "router")
        case .controller: Identity(.controller, "controller")
        case .operatorTool: Identity(.user, "anna")
        case .joiner: nil
        }
    }

    private func transport(_ security: SideSecurity?) -> RPCTransport {
        let transport = RPCTransport(loop: loop)
        transport.security = security
        return transport
    }

    private func listen(_ transport: RPCTransport, as role: Hello.Role) throws -> RPCServer {
        let hello = Hello(role: role, cluster: 1, name: "\(role)")
        return try RPCServer(
            transport: transport, address: .loopback, hello: { hello },
            accept: { [listening] _ in listening })
    }

    /// Runs until the one that dials was refused, or has an open connection.
    private func meet(
        _ server: SideSecurity?, _ client: SideSecurity?, as role: Hello.Role,
        name: String? = nil
    ) throws -> Talker {
        let transports = (transport(server), transport(client))
        let listener = try listen(transports.0, as: .controller)
        let dialling = Talker()
        dialling.onChange = { [loop] in loop.stop() }
        let hello = Hello(role: role, cluster: 1, name: name ?? "\(role)")
        let dialler = RPCClient(
            transport: transports.1, address: listener.localAddress, hello: { hello },
            delegate: dialling)
        loop.run()
        withExtendedLifetime((listener, dialler, server, client)) {}
        return dialling
    }

    private func member(_ role: Hello.Role) throws -> SideSecurity {
        try SideSecurity(authority, Self.identity(role))
    }

    // MARK: The table

    /// What each may send to each, beside what all may.
    private static let rights: [(from: Hello.Role, to: Hello.Role, kinds: Set<FrameKind>)] = [
        (
            .router, .node,
            [
                .requests, .writeInquiry, .quorumRequests, .hubInput, .waitCancellations,
                .pieceRequest, .piece, .scriptKill,
            ]
        ),
        (
            .node, .router,
            [
                .responses, .requestCosts, .writeOutcomes, .leaderNotice, .finished,
                .quorumResponses,
                .hubEvent, .waitNotices, .surcharges, .pieceRequest, .piece, .scriptKillOutcome,
            ]
        ),
        (
            .node, .node,
            [
                .peerMessages, .shardRead, .shardRecords,
                .backupProgress, .quorumRequests, .quorumResponses, .pullRequest, .pullResponse,
                .transferNotice, .strain, .witness,
            ]
        ),
        (
            .node, .controller,
            [
                .register, .nodeHeartbeat, .commandOutcomes, .unreachable, .watchMap, .admission,
                .telemetry, .witness, .briefHeartbeat,
            ]
        ),
        (
            .router, .controller,
            [
                .watchMap, .unreachable, .tableRequest, .clientHeat, .quotaUsage, .admission,
                .telemetry, .transactionLinks, .shardingReports,
            ]
        ),
        (
            .controller, .node,
            [
                .registered, .nodeCommands, .mapUpdate, .controllerRole, .security, .admitted,
                .witness, .metadataCopy,
            ]
        ),
        (
            .controller, .router,
            [.mapUpdate, .controllerRole, .tableResponse, .quotaShares, .security, .admitted]
        ),
        (
            .controller, .controller,
            [
                .introduction, .introduced, .peerMessages, .snapshotChunk, .snapshotAck,
                .controllerRole,
                .security, .admission, .admitted, .witness,
            ]
        ),
        (.operatorTool, .node, [.inventoryRequest, .scrubRequest, .metadataCopyRequest]),
        (.operatorTool, .controller, [.adminRequest, .admission]),
        (.joiner, .controller, [.admission]),
    ]

    /// Every frame from every speaker to every daemon, over real connections.
    @Test func everyoneMaySendWhatTheTableSays() throws {
        let common: Set<FrameKind> = [
            .hello, .goodbye, .ping, .pong, .secure, .renewed,
        ]
        let kinds = (UInt8.min...UInt8.max).compactMap(FrameKind.init).filter {
            !common.contains($0)
        }
        let roles: [Hello.Role] = [.node, .router, .controller, .operatorTool, .joiner]
        let daemons = Array(roles.prefix(3))
        let securities = try roles.map { try member($0) }
        let transports = securities.map { transport($0) }
        let listeners = try daemons.indices.map { try listen(transports[$0], as: daemons[$0]) }
        var left = daemons.indices.flatMap { to in
            roles.indices.flatMap { from in kinds.map { (from: from, to: to, kind: $0) } }
        }
        var current: (talker: Talker, client: RPCClient)?

        func talkNext() {
            guard let (from, to, kind) = left.popLast() else { return loop.stop() }
            let (sender, receiver) = (roles[from], daemons[to])
            let isAllowed =
                Self.rights.first { $0.from == sender && $0.to == receiver }?.kinds
                .contains(kind) ?? false
            let row = "\(kind) from \(sender) to \(receiver)"
            #expect(FramePermissions.allow(kind, from: sender, to: receiver) == isAllowed, "\(row)")
            let talker = Talker()
            talker.says = [kind]
            let hello = Hello(role: sender, cluster: 1, name: "\(sender)")
            let client = RPCClient(
                transport: transports[from], address: listeners[to].localAddress,
                hello: { hello }, delegate: talker)
            current = (talker, client)
            func finish(_ wasTaken: Bool) {
                #expect(wasTaken == isAllowed, "\(row)")
                talker.onChange = {}
                talker.connection?.didMeasure = { _ in }
                client.close()
                loop.schedule(after: .zero) { talkNext() }
            }
            talker.onChange = { [unowned talker] in
                if let reason = talker.reasons.first {
                    let message = reason?.message.replacing("\(row)", with: "ROW")
                    #expect(Golden.mismatch(message, "forbidden frame") == nil)
                    finish(false)
                } else if let connection = talker.connection {
                    // The answer shows that the frame before it was taken.
                    connection.didMeasure = { _ in finish(true) }
                    connection.ping()
                }
            }
        }
        loop.schedule(after: .zero) { talkNext() }
        loop.run()
        withExtendedLifetime((securities, current)) {}
        #expect(left.isEmpty)
    }

    @Test func whoProvedNothingMayWhatItAlwaysMight() throws {
        let security = try member(.node)
        security.acceptsPlaintext = true
        let listener = try listen(transport(security), as: .node)
        let talker = Talker()
        talker.says = [.requests, .peerMessages, .inventoryRequest, .security]
        listening.onChange = { [loop, listening] in if listening.heard.count == 4 { loop.stop() } }
        let hello = Hello(role: .router, cluster: 1, name: "router")
        let client = RPCClient(
            transport: transport(nil), address: listener.localAddress, hello: { hello },
            delegate: talker)
        loop.run()
        withExtendedLifetime((client, security)) {}
        #expect(listening.heard == talker.says)
        #expect(listening.connection?.speaker == .anonymous)
    }

    // MARK: Who is refused

    @Test(arguments: [Hello.Role.node, .router, .controller, .operatorTool, .joiner])
    func eachIsWhoItProves(_ role: Hello.Role) throws {
        let dialling = try meet(member(.controller), member(role), as: role)
        #expect(dialling.connection?.speaker == .member(Identity(.controller, "controller")))
        let speaker = Self.identity(role).map { RemotePeer.member($0) } ?? .joiner
        #expect(listening.connection?.speaker == speaker)
    }

    @Test func nobodyClaimsToBeAnother() throws {
        let dialling = try meet(member(.controller), member(.node), as: .controller)
        #expect(Golden.mismatch(dialling.reasons.first??.message, "wrong identity") == nil)
    }

    /// As released programs dial.
    @Test(arguments: [Hello.Role.node, .operatorTool])
    func plainTextIsToldWhatToDo(_ role: Hello.Role) throws {
        let dialling = try meet(member(.controller), nil, as: role)
        #expect(dialling.reasons.first??.code == .unauthenticated)
        let advice = role == .node ? "kvctl join-token create" : "kvctl user login"
        #expect(dialling.reasons.first??.message.contains(advice) == true)
    }

    @Test func certificatesAreAskedForByTLS() throws {
        let server = try member(.controller)
        server.acceptsPlaintext = true
        let dialling = try meet(server, nil, as: .joiner)
        #expect(dialling.reasons.first??.message.contains("over TLS only") == true)
    }

    @Test func aPortWithoutTLSIsNamed() throws {
        let dialling = try meet(nil, member(.node), as: .node)
        #expect(dialling.reasons.first??.message.contains("speaks plain text") == true)
    }

    @Test func whoIsRevokedIsOutAtOnce() throws {
        let security = try member(.controller)
        let transport = transport(security)
        let listener = try listen(transport, as: .controller)
        var refused: [DatabaseError] = []
        transport.didRefuse = { refused.append($1) }
        let own = try member(.node)
        let dialled = self.transport(own)
        let talker = Talker()
        talker.onChange = { [loop] in
            guard talker.reasons.isEmpty else { return loop.stop() }
            transport.review()
            #expect(refused == [])
            security.revoked = [Identity(.node, "node")]
            transport.review()
        }
        let hello = Hello(role: .node, cluster: 1, name: "node")
        let client = RPCClient(
            transport: dialled, address: listener.localAddress, hello: { hello },
            delegate: talker)
        loop.run()
        withExtendedLifetime((client, own)) {}
        #expect(Golden.mismatch(talker.reasons.first??.message, "revoked") == nil)
        #expect(refused.map(\.code) == [.unauthenticated])
    }
}
