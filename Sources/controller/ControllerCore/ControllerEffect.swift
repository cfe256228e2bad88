// The effects that the controller asks its runtime to carry out, which are its only output.

import KVBase
import SecurityCore
import ShardCore

public enum ControllerEffect: Hashable, Sendable {
    /// Make this durable and answer `.stored` or `.storeFailed` with the ticket.
    case store(MetadataTransaction, StoreTicket)
    /// This controller is active from now on, in this term.
    case active(Term)
    /// Another controller holds the lease: try again with a new snapshot once it is gone.
    case standBy(holder: String)
    /// This controller must stop being active and start over.
    case resign(DatabaseError)
    /// Answers a registration.
    case admit(ConnectionID, NodeAdmission)
    /// Send this error and close the connection.
    case reject(ConnectionID, DatabaseError)
    /// Commands to the node on this connection; may be none, as the answer to a heartbeat.
    case send(ConnectionID, NodeCommands)
    /// Send the update to every subscriber of the cluster map.
    case publish(MapUpdate)
    /// The answer to a table request; nil is success.
    case response(RequestID, DatabaseError?)
    /// The answer to `TableRequest.number`.
    case number(RequestID, NodeID)
    /// The answer to an operation request: the operation that is stored and under way.
    case operationResponse(RequestID, Result<OperationID, DatabaseError>)
    /// Store everything, and a snapshot of it, in the backup of the metadata; `.backupEnded` follows.
    case backUp(OperationID)
    /// Read every object of the backup; `.backupEnded` follows.
    case verifyBackup(OperationID)
    /// Everything is in the backup of the data: store a catalogue of it; `.backupEnded` follows.
    case storeCatalogue(OperationID)
    /// Read every object of the backup of the data; `.backupEnded` follows.
    case verifyData(OperationID)
    case verifyNoMore(OperationID)
    /// Announce the cluster format version again, whether a newer one is being finalized, and `copy.rate`.
    case formatVersions
    /// Send the cluster's new security state to every daemon.
    case security(SecurityState)
    /// The certificate to sign, or nil if the request was for another security change.
    case securityResponse(RequestID, Result<CertificateGrant?, DatabaseError>)
    /// The load of the current minute so far, for the load history. Emitted four times a minute.
    case heat(HeatCount)
    /// For the log: what was decided and on which grounds.
    case decided(String)
}

/// Effects of one step, to be carried out in order.
public struct ControllerEffects: Sendable {
    public private(set) var list: [ControllerEffect] = []
    public init() {}
    public mutating func append(_ effect: ControllerEffect) { list.append(effect) }
    public mutating func removeAll() { list.removeAll(keepingCapacity: true) }
}
