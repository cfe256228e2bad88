// The events that the router reports to its host for the log.

import KVBase

public enum RouterEvent {
    /// A client or one of its commands was denied access. The log is rate-limited per source location (`site`), so that
    /// a flood of one refusal does not hide the others.
    case refused(
        why: String, user: String, SocketAddress, site: (file: StaticString, line: UInt))
    case credentialsWithdrawn(user: String, SocketAddress)
    case httpRequest(SocketAddress)
    case inputBudgetExceeded(DatabaseError, user: String, SocketAddress, bytes: Int)
    /// The router is at its connection limit, and has refused or closed a connection whose user already has their share
    /// of connections, or that did not log in.
    case connectionShareExceeded(user: String, SocketAddress)
    case outputLimitExceeded(DatabaseError, SocketAddress)
    case subscriptionsEnded(clients: Int)
    case invalidMap(Revision)
    case slowRequest(SlowLog.Entry)
}
