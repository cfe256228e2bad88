import AdminAPI
import ControllerCore
import KVBase
import MetadataCore
import MetadataStore

/// Stores the metadata and elects the active controller, with embedded Raft or etcd. Used only on the event loop
/// thread.
protocol MetadataBackend: AnyObject {
    /// Called when the leadership, the readiness or the set of controllers has changed.
    var onChange: () -> Void { get set }
    /// Called when the metadata can no longer be stored or read.
    var onFailure: (DatabaseError) -> Void { get set }
    /// Called when the metadata was migrated to another backend, which this controller must follow.
    var onMove: (MetadataMove) -> Void { get set }

    /// The store, or nil until it has been opened.
    var metadata: (any MetadataStore)? { get }
    /// This controller's copy of the metadata, which may lag behind.
    var state: RevisionedState? { get }
    /// The cluster's ID, or 0 while it is unknown.
    var cluster: UInt64 { get }
    /// The cluster ID to use if the metadata is empty and a new cluster is created.
    var clusterCandidate: UInt64 { get }
    /// The value of `Hello.node`: this controller's replica ID in the embedded backend, and otherwise none.
    var helloNode: NodeID { get }

    /// A distinct number for each period in which this controller may be active; nil while it may not.
    var leadership: UInt64? { get }
    /// Returns whether it is certain that no other controller can be active at `now`. Meaningful only while
    /// `leadership` is not nil.
    func isAlone(at now: Instant) -> Bool
    /// The elected leader of the controllers, which is active or about to be; nil if none is known.
    var leader: (name: String, address: String)? { get }
    /// Why this controller cannot become active. Nil if nothing prevents it, or if the only reason is that another
    /// controller is active.
    var obstacle: String? { get }
    /// Whether the backend has found its store emptied or rolled back.
    var isHistoryLost: Bool { get }

    /// Reads the records with one of `prefixes` from the store itself, not from a cache.
    func readStored(
        _ prefixes: [Bytes],
        _ completion: @escaping (Result<[MetadataRecord], DatabaseError>) -> Void)

    func start() throws(DatabaseError)
    /// Sends the store requests that were batched during this turn of the event loop.
    func endTurn()
    /// Gives up the leadership at shutdown, so that another controller can take over at once. Returns true if a
    /// transfer to a successor has begun, which the caller should give time to finish.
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
