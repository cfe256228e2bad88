// The effects that the controller asks its runtime to carry out, which are its only output.

import KVBase
import SecurityCore
import ShardCore

public enum ControllerEffect: Hashable, Sendable {
    /// Commits the transaction. The runtime responds with `.stored` or `.storeFailed` and the same ticket.
    case store(MetadataTransaction, StoreTicket)
    /// This controller is active from now on, in this term.
    case active(Term)
    /// Another controller holds the lease: try again with a new snapshot once it is gone.
    case standBy(holder: String)
    /// This controller must stop being active and start over.
    case resign(DatabaseError)
    /// Accepts the registration of the node on this connection.
    case admit(ConnectionID, NodeAdmission)
    /// Send this error and close the connection.
    case reject(ConnectionID, DatabaseError)
    /// Sends commands to the node on this connection. The list may be empty in the response to a heartbeat.
    case send(ConnectionID, NodeCommands)
    /// Send the update to every subscriber of the cluster map.
    case publish(MapUpdate)
    /// Responds to a table request, with nil for success.
    case response(RequestID, DatabaseError?)
    /// Responds to `TableRequest.number` with the unique ID that a router puts into the sequencers that it issues.
    case number(RequestID, NodeID)
    /// Responds to an operation request, with the ID of the stored operation or the refusal.
    case operationResponse(RequestID, Result<OperationID, DatabaseError>)
    /// Writes the outstanding changes and a snapshot to the metadata backup. The runtime responds with `.backupEnded`.
    case backUp(OperationID)
    /// Reads every object of the metadata backup. The runtime responds with `.backupEnded`.
    case verifyBackup(OperationID)
    /// Stores a catalogue in the data backup, which now has all earlier writes. The runtime
    /// responds with `.backupEnded`.
    case storeCatalogue(OperationID)
    /// Reads every object of the data backup. The runtime responds with `.backupEnded`.
    case verifyData(OperationID)
    case verifyNoMore(OperationID)
    /// Sends daemons the cluster's format version again, along with the settings of nodes and whether an upgrade is finalizing.
    case formatVersions
    /// Send the cluster's new security state to every daemon.
    case security(SecurityState)
    /// Responds to a security request, with the certificate to sign or nil if none was requested.
    case securityResponse(RequestID, Result<CertificateGrant?, DatabaseError>)
    /// The load of the current minute so far, for the load history. Emitted four times a minute.
    case heat(HeatCount)
    /// Writes a decision and its reason to the process's log.
    case decided(String)
}

/// Effects of one step, to be carried out in order.
public struct ControllerEffects: Sendable {
    public private(set) var list: [ControllerEffect] = []
    public init() {}
    public mutating func append(_ effect: ControllerEffect) { list.append(effect) }
    public mutating func removeAll() { list.removeAll(keepingCapacity: true) }
}
