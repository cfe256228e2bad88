import SecurityCore

/// Defines which frames each role may send on an authenticated connection (docs/internals/permissions.md). Handlers
/// check the contents, such as the verb of an `adminRequest` or the node in a heartbeat.
public enum FramePermissions {
    public typealias Role = Hello.Role

    public static func allow(_ kind: FrameKind, from sender: Role, to receiver: Role) -> Bool {
        let direction = (sender, receiver)
        return switch kind {
        case .hello, .goodbye, .ping, .pong, .secure, .renewed: true
        case .requests, .writeInquiry, .hubInput: direction == (.router, .node)
        case .surcharges: direction == (.node, .router)
        case .responses, .requestCosts, .writeOutcomes, .hubEvent: direction == (.node, .router)
        case .waitCancellations: direction == (.router, .node)
        case .waitNotices: direction == (.node, .router)
        case .pieceRequest, .piece: direction == (.router, .node) || direction == (.node, .router)
        case .scriptKill: direction == (.router, .node)
        case .scriptKillOutcome: direction == (.node, .router)
        // Tools that are connected to a node hear what it tells routers.
        case .leaderNotice, .finished:
            sender == .node && (receiver == .router || receiver == .operatorTool)
        case .snapshotChunk, .snapshotAck: direction == (.controller, .controller)
        // Each side sends them on the connections that it dialled.
        case .peerMessages:
            direction == (.node, .node) || direction == (.controller, .controller)
        case .shardRead, .shardRecords, .backupProgress: direction == (.node, .node)
        case .pullRequest, .pullResponse, .transferNotice, .strain: direction == (.node, .node)
        case .quorumRequests: receiver == .node && (sender == .router || sender == .node)
        case .quorumResponses: sender == .node && (receiver == .router || receiver == .node)
        case .register, .nodeHeartbeat, .briefHeartbeat, .commandOutcomes:
            direction == (.node, .controller)
        case .registered, .nodeCommands: direction == (.controller, .node)
        case .watchMap, .unreachable, .telemetry:
            receiver == .controller && (sender == .node || sender == .router)
        case .mapUpdate: sender == .controller && (receiver == .node || receiver == .router)
        case .tableRequest, .clientHeat, .quotaUsage, .transactionLinks, .shardingReports:
            direction == (.router, .controller)
        case .tableResponse, .quotaShares: direction == (.controller, .router)
        case .controllerRole, .security: sender == .controller && receiver.isDaemon
        case .witness:
            (sender == .node || sender == .controller)
                && (receiver == .node || receiver == .controller)
        case .introduction, .introduced: direction == (.controller, .controller)
        case .adminRequest: direction == (.operatorTool, .controller)
        case .adminPiece, .adminResponse: direction == (.controller, .operatorTool)
        case .inventoryRequest, .scrubRequest: direction == (.operatorTool, .node)
        case .inventory, .scrubStatus: direction == (.node, .operatorTool)
        case .metadataCopy: direction == (.controller, .node) || direction == (.node, .operatorTool)
        case .metadataCopyRequest: direction == (.operatorTool, .node)
        // A peer that has a certificate also asks for its next one.
        case .admission: receiver == .controller
        case .admitted: sender == .controller
        }
    }
}

extension Hello {
    /// Whether the role and name in the hello match `identity`, which comes from the peer's certificate. Certificates
    /// have no node id, so callers must check it against the cluster map.
    public func isProven(by identity: Identity) -> Bool {
        switch role {
        case .node: identity == Identity(.node, name)
        case .router: identity == Identity(.router, name)
        case .controller: identity == Identity(.controller, name)
        // Controllers call each other's admin API, and root on a controller's machine uses the controller's
        // certificate.
        case .operatorTool: identity.kind == .user || identity.kind == .controller
        case .joiner: true
        }
    }
}

extension Hello.Role {
    public var isDaemon: Bool {
        switch self {
        case .node, .router, .controller: true
        case .operatorTool, .joiner: false
        }
    }
}
