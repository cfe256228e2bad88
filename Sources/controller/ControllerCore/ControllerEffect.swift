// The effects that the controller asks its runtime to carry out, which are its only output.

import KVBase
import SecurityCore
import ShardCore

public enum ControllerEffect: Hashable, Sendable {
    /// Commits the transaction. The runtime responds with `.stored` or `.storeFailed` and the same ticket.
    case store(MetadataTransaction, StoreTicket)
    /// This controller is active from now on, in this term.
    case active(Term)
    /// Another controller, `holder`, holds the lease. The runtime must try again with a new metadata snapshot once the
    /// lease is gone.
    case standBy(holder: String)
    /// This controller must stop being active and start over.
    case resign(DatabaseError)
    /// The metadata is older than what the nodes have seen, so this process must never take over again. A `resign`
    /// follows.
    case halt(DatabaseError)
    /// Accepts the registration of the node on this connection.
    case admit(ConnectionID, NodeAdmission)
    /// Sends this error on the connection and closes it.
    case reject(ConnectionID, DatabaseError)
    /// Sends commands to the node on this connection. The list may be empty in the response to a heartbeat.
    case send(ConnectionID, NodeCommands)
    /// Sends the update to every subscriber of the cluster map.
    case publish(MapUpdate)
    /// Responds to a table request, with nil for success.
    case response(RequestID, DatabaseError?)
    /// Responds to `TableRequest.number` with a cluster-unique ID, which the router puts into the sequencers of its
    /// quorum writes.
    case number(RequestID, NodeID)
    /// Responds to an operation request, with the ID of the stored operation or the refusal.
    case operationResponse(RequestID, Result<OperationID, DatabaseError>)
    /// Writes the outstanding changes and a snapshot to the metadata backup. The runtime responds with `.backupEnded`.
    case backUp(OperationID)
    /// Reads every object of the metadata backup. The runtime responds with `.backupEnded`.
    case verifyBackup(OperationID)
    /// Stores a catalogue (an index of the backup's contents) in the data backup, once all writes from before the
    /// operation are uploaded. The runtime responds with `.backupEnded`.
    case storeCatalogue(OperationID)
    /// Reads every object of the data backup. The runtime responds with `.backupEnded`.
    case verifyData(OperationID)
    case verifyNoMore(OperationID)
    /// Announces the cluster's format version to the daemons again, along with the runtime settings that nodes use and
    /// whether an upgrade is being finalized.
    case formatVersions
    /// Sends the cluster's new security state to every daemon.
    case security(SecurityState)
    /// Responds to a security request, with the certificate to sign or nil if none was requested.
    case securityResponse(RequestID, Result<CertificateGrant?, DatabaseError>)
    /// Passes the load counted so far in the current minute to the load history. It is emitted four times a minute.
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
