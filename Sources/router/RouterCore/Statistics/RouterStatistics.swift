import KVBase

/// The kinds of commands that metrics distinguish.
public enum OperationClass: Int, CaseIterable, Sendable {
    case get, put, delete, list, table, other

    public var name: String { "\(self)" }
}

/// The outcomes of commands that metrics distinguish.
public enum CommandResult: Int, CaseIterable, Sendable {
    case ok, invalid, unknown, unavailable, overloaded, condition, failed

    public var name: String { "\(self)" }

    init(_ code: ErrorCode) {
        switch code {
        case .invalidRequest, .tooLarge, .tableNotFound, .tableExists, .unauthenticated, .refused,
            .wrongKind, .isTable, .hasPages:
            self = .invalid
        case .conditionFailed: self = .condition
        case .unknownOutcome: self = .unknown
        case .notLeader, .staleEpoch, .unavailable, .deadlineExceeded: self = .unavailable
        case .overloaded: self = .overloaded
        case .storageFailed, .fenced, .malformed: self = .failed
        }
    }
}

/// Why a client or one of its commands was refused.
public enum AccessRefusal: Int, CaseIterable, Sendable {
    /// The TLS handshake failed.
    case handshake
    /// The certificate is revoked, expired, or of a user who may not log in.
    case certificate
    /// The client used plain text although TLS is required.
    case plainText
    case password
    /// The client has not authenticated.
    case login
    /// The user lacks a permission.
    case rights

    public var name: String { self == .plainText ? "plain_text" : "\(self)" }
}

/// The router's counters. The event loop updates them, and periodically publishes a copy.
public struct RouterStatistics: Sendable {
    private var commands = [UInt64](
        repeating: 0, count: OperationClass.allCases.count * CommandResult.allCases.count)
    var acceptedClients: UInt64 = 0
    public var refusedClients: UInt64 = 0
    /// The TLS handshakes that clients have completed.
    public var handshakes: UInt64 = 0
    public var certificateLogins: UInt64 = 0
    public var passwordLogins: UInt64 = 0
    private var refusals = [UInt64](repeating: 0, count: AccessRefusal.allCases.count)
    /// The traffic from and to clients.
    public var receivedBytes: UInt64 = 0
    public var sentBytes: UInt64 = 0
    public var mapUpdates: UInt64 = 0
    /// The number of event loop turns in which operations were sent or replies written.
    public var busyTurns: UInt64 = 0
    /// The number of times that a command waited for a controller or a key lookup, usually because its table was not in
    /// the cluster map.
    public var unknownTables: UInt64 = 0
    /// The commands that a quota has refused, which are also counted as `overloaded`.
    public var quotaRefusals: UInt64 = 0
    /// The number of requests that had waited at least `Router.clientTimeoutMin` when their client disconnected, and so
    /// count as timed out. They never get a `CommandResult`.
    public var abandonedRequests: UInt64 = 0
    /// The number of pub/sub messages that the hub accepted from this router. `deliveredMessages` counts the copies
    /// written to this router's subscribers.
    public var publishedMessages: UInt64 = 0
    public var deliveredMessages: UInt64 = 0
    /// The subscribers that were disconnected for too many unread messages. `interruptedSubscribers` counts those that
    /// were disconnected because the pub/sub hub was lost.
    public var slowSubscribers: UInt64 = 0
    public var interruptedSubscribers: UInt64 = 0
    private var slow = [UInt64](repeating: 0, count: OperationClass.allCases.count)

    public init() {}

    mutating func count(_ refusal: AccessRefusal) { refusals[refusal.rawValue] += 1 }
    public subscript(refusal: AccessRefusal) -> UInt64 { refusals[refusal.rawValue] }

    mutating func countSlow(_ operation: OperationClass) { slow[operation.rawValue] += 1 }
    public func slowCount(_ operation: OperationClass) -> UInt64 { slow[operation.rawValue] }

    mutating func count(_ operation: OperationClass, _ result: CommandResult, by amount: UInt64 = 1)
    {
        commands[operation.rawValue * CommandResult.allCases.count + result.rawValue] += amount
    }

    public subscript(operation: OperationClass, result: CommandResult) -> UInt64 {
        commands[operation.rawValue * CommandResult.allCases.count + result.rawValue]
    }

    public var commandCount: UInt64 { commands.reduce(0, +) }
}
