// The events that the runtime feeds to the controller, which are its only input.

import KVBase
import SecurityCore
import ShardCore

/// Identifies a node's connection. The runtime assigns it, and a process never reuses it.
public struct ConnectionID: Hashable, Comparable, Sendable {
    public var number: UInt64
    public init(_ number: UInt64) { self.number = number }
    public static func < (left: ConnectionID, right: ConnectionID) -> Bool {
        left.number < right.number
    }
}

/// Identifies a pending request. The runtime assigns it, and a process never reuses it.
public struct RequestID: Hashable, Comparable, Sendable {
    public var number: UInt64
    public init(_ number: UInt64) { self.number = number }
    public static func < (left: RequestID, right: RequestID) -> Bool { left.number < right.number }
}

/// Identifies a `store` effect. Tickets are consecutive.
public struct StoreTicket: Hashable, Comparable, Sendable {
    public var number: UInt64
    public init(_ number: UInt64) { self.number = number }
    public static func < (left: StoreTicket, right: StoreTicket) -> Bool {
        left.number < right.number
    }
}

public enum ControllerEvent: Sendable {
    /// Starts a new controller term. This must be the first event, and is sent once.
    case start
    /// Drives timeouts and periodic work. The runtime must send it at least every 25 ms.
    case tick
    /// The transaction is durable at this revision. Transactions complete in the order they were
    /// issued.
    case stored(StoreTicket, Revision)
    /// The transaction was refused or the store failed: the controller resigns.
    case storeFailed(StoreTicket, DatabaseError)
    /// The lease that made this controller active has ended.
    case leaseLost
    case register(ConnectionID, NodeRegistration)
    case heartbeat(ConnectionID, NodeHeartbeat)
    case outcomes(ConnectionID, [CommandOutcome])
    /// The node on this connection reports that `node` has refused or reset a connection from it.
    case unreachable(ConnectionID, node: NodeID)
    /// A router reports the load that its clients caused in the last few seconds.
    case clientHeat([ClientHeat])
    /// The node on this connection announces a clean shutdown. `connectionClosed` follows.
    case nodeStops(ConnectionID)
    /// The node of this name announced a clean shutdown shortly before this controller became active.
    case nodeStopped(String)
    case connectionClosed(ConnectionID)
    /// A request about tables, such as creating or dropping one. If a router sends it for a client, `user` is that
    /// client's user name.
    case tableRequest(RequestID, TableRequest, user: String? = nil)
    case operationRequest(RequestID, OperationRequest)
    /// A router reports tables that transactions have used together.
    case transactionLinks([TransactionLink])
    /// A job that `.backUp`, `.verifyBackup`, `.storeCatalogue` or `.verifyData` started has ended,
    /// with a summary or an error.
    case backupEnded(OperationID, Result<String, DatabaseError>)
    /// Asks all groups to append a watermark entry to their logs, so that the data backup soon covers the present.
    case markLogs
    case restoreSource(RestoreSources.Event)
    /// The gaps that the latest check of the data backup found. The runtime sends this every few minutes.
    case backupHoles([BackupHole])
    /// Stores an entry in the audit log, before subsequent events take effect. The entry's number and hash chain must
    /// continue from the current `auditHead`.
    case audit(AuditEntry)
    /// Attributes subsequent decisions to the operator command with this audit log entry number, or to no command if it
    /// is 0.
    case commanded(UInt64)
    /// All current findings. Sent every few seconds.
    case findings([ObservedFinding])
    /// Alertmanager has sent these alerts.
    case alerts([Alert])
    /// The controllers and routers, and the format versions that they support. Sent once a second.
    case daemons([FormatUpgrade.Daemon])
    case routers(RouterEvent)
    /// The wall clock in milliseconds since 1970, for records that operators read. The runtime sends it once a second.
    case clock(UInt64)
    /// A request for a certificate. Like `securityRequest`, it is answered with the effect `.securityResponse`.
    case certificateRequest(RequestID, CertificateRequest)
    case securityRequest(RequestID, SecurityRequest)
    /// The security status of all daemons. Sent twice a second.
    case securityMembers([SecurityMember])
    /// Offers this controller's own security state for storing, because daemons already use it but the metadata has
    /// none. The state's `number` is 1 in a cluster that was created with it.
    case foundSecurity(SecurityState)
}
