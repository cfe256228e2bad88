// What can happen to the controller: the one door in.

import KVBase
import SecurityCore
import ShardCore

/// A connection of a node, named by the shell. Never reused by one process.
public struct ConnectionID: Hashable, Comparable, Sendable {
    public var number: UInt64
    public init(_ number: UInt64) { self.number = number }
    public static func < (left: ConnectionID, right: ConnectionID) -> Bool {
        left.number < right.number
    }
}

/// A request that waits for an answer, named by the shell. Never reused by one process.
public struct RequestID: Hashable, Comparable, Sendable {
    public var number: UInt64
    public init(_ number: UInt64) { self.number = number }
    public static func < (left: RequestID, right: RequestID) -> Bool { left.number < right.number }
}

/// Names one `store` effect; rises by one with each.
public struct StoreTicket: Hashable, Comparable, Sendable {
    public var number: UInt64
    public init(_ number: UInt64) { self.number = number }
    public static func < (left: StoreTicket, right: StoreTicket) -> Bool {
        left.number < right.number
    }
}

public enum ControllerEvent: Sendable {
    /// Take the controller term. The first event, once.
    case start
    /// Time passed: call at least every 25 ms.
    case tick
    /// The transaction is durable at this revision. Transactions complete in the order they were
    /// issued.
    case stored(StoreTicket, Revision)
    /// The transaction was refused or the store failed: the controller resigns.
    case storeFailed(StoreTicket, DatabaseError)
    /// The lease under which this controller acts has ended.
    case leaseLost
    case register(ConnectionID, NodeRegistration)
    case heartbeat(ConnectionID, NodeHeartbeat)
    case outcomes(ConnectionID, [CommandOutcome])
    /// The node on this connection was refused or reset by `node`.
    case unreachable(ConnectionID, node: NodeID)
    /// What a router's clients have asked for in the last seconds.
    case clientHeat([ClientHeat])
    /// The node shuts down cleanly. `connectionClosed` follows.
    case nodeStops(ConnectionID)
    case connectionClosed(ConnectionID)
    case tableRequest(RequestID, TableRequest)
    case operationRequest(RequestID, OperationRequest)
    /// From a router.
    case transactionLinks([TransactionLink])
    /// What `.backUp`, `.verifyBackup`, `.storeCatalogue` or `.verifyData` asked for has ended: what was written or read, or what is wrong.
    case backupEnded(OperationID, Result<String, DatabaseError>)
    /// All groups are to log a mark, so that the backup of the data is soon complete up to now.
    case markLogs
    case restoreSource(RestoreSources.Event)
    /// What the newest look at the backup of the data found, every few minutes.
    case backupHoles([BackupHole])
    /// To be stored before what follows; made with the present `auditHead`.
    case audit(AuditEntry)
    /// What is decided from now on was asked for by this entry of the audit log; 0: by none.
    case commanded(UInt64)
    /// Everything that wants an operator's eye now. Every few seconds.
    case findings([ObservedFinding])
    /// What Alertmanager has sent.
    case alerts([Alert])
    /// Controllers and routers, and what their programs can do. Once a second.
    case daemons([FormatUpgrade.Daemon])
    case routers(RouterEvent)
    /// The wall clock in milliseconds since 1970, for records that operators read. Once a second.
    case clock(UInt64)
    /// Answered by `.securityAnswer`, as the next one.
    case certificateRequest(RequestID, CertificateRequest)
    case securityRequest(RequestID, SecurityRequest)
    /// All daemons, as far as the cluster's security goes. Twice a second.
    case securityMembers([SecurityMember])
    /// Daemons go by this state already, and the metadata has none. Its number is 1 where the cluster was founded so.
    case foundSecurity(SecurityState)
    /// Of all that are connected, those whose wall clock is too far ahead of this controller's. Twice a second.
    case clocksAhead([ConnectionID])
}
