// The interface between the server and the two metadata backends: storage and controller election.

import AdminAPI
import ControllerCore
import KVBase
import MetadataCore
import MetadataStore

/// A metadata backend. Used only on the event loop thread.
protocol MetadataBackend: AnyObject {
    /// Leadership, readiness or the controllers changed.
    var onChange: () -> Void { get set }
    /// The metadata cannot be kept or read any more.
    var onFailure: (DatabaseError) -> Void { get set }
    /// The metadata was migrated to another backend, and this controller must follow it.
    var onMove: (MetadataMove) -> Void { get set }

    /// Nil until there is one.
    var metadata: (any MetadataStore)? { get }
    /// This controller's copy of the metadata, which may lag behind.
    var state: RevisionedState? { get }
    /// 0 as long as it is not known.
    var cluster: UInt64 { get }
    /// The ID that a new cluster gets.
    var clusterCandidate: UInt64 { get }
    /// What the hello says of this controller.
    var helloNode: NodeID { get }

    /// A distinct number for each period in which this controller may be active; nil while it may not.
    var leadership: UInt64? { get }
    /// No other controller can act at this moment, given that this one may.
    func isAlone(at now: Instant) -> Bool
    /// The controller that may be active, if it is known.
    var leader: (name: String, address: String)? { get }
    /// Why this controller cannot become active, unless the only reason is that another one is.
    var obstacle: String? { get }

    /// Reads the records with one of `prefixes` from the store itself, not from a cache.
    func readStored(
        _ prefixes: [Bytes],
        _ completion: @escaping (Result<[MetadataRecord], DatabaseError>) -> Void)

    func start() throws(DatabaseError)
    /// Sends the requests of this turn of the loop.
    func endTurn()
    /// Lets another controller take over at once. Returns false if there is no successor to wait for.
    func handOver() -> Bool
    func close()

    func updateMetrics()
    /// Describes the controllers for operators. `term` is nil unless this controller is active.
    func controllerViews(acting term: UInt64?, admin: String) -> [ControllerView]
    func controllersView(acting term: UInt64?, admin: String) -> ControllersView
}

extension MetadataBackend {
    /// The state of the format upgrade in this controller's copy of the metadata.
    var formatUpgrade: FormatUpgrade {
        guard let state else { return FormatUpgrade() }
        return (try? FormatUpgrade { state.get($0)?.value })
            ?? FormatUpgrade(formatVersion: .highest)
    }
}
