// What this node knows of the cluster, and of its own place there.

import KVBase
import NodeCore
import ShardCore

struct ClusterView {
    private(set) var identity: NodeIdentity
    var formatVersions: NodeFormatUpgrade
    private(set) var map = ClusterMap(.withoutShards)
    /// The address book that an earlier process saved, which is used until a cluster map arrives.
    private var keptBook = AddressBook()

    init(_ known: NodeIdentity.Found?, diskCount: Int) {
        identity =
            known?.identity ?? NodeIdentity(node: .none, cluster: 0, disk: 0, diskCount: diskCount)
        formatVersions = NodeFormatUpgrade(known?.levels ?? DiskFormatVersions())
    }

    /// This node's ID, which is `.none` until a controller admits it.
    var node: NodeID { identity.node }

    /// The cluster's nodes and tables: from the cluster map, or from the saved address book until a map arrives.
    var book: AddressBook { map.revision == .none ? keptBook : AddressBook(map) }

    /// The nodes of the address book.
    var nodes: [Node] { map.revision == .none ? keptBook.nodes : Array(map.nodes.elements) }

    mutating func restore(_ book: AddressBook) { keptBook = book }

    /// Whether `id` and `name` can belong to the same node: either a known node has both, or no known node has either.
    func isNode(_ id: NodeID, named name: String) -> Bool {
        // Other nodes may learn of a new node before this one does.
        nodes.first { $0.id == id || $0.name == name }.map { $0.id == id && $0.name == name }
            ?? true
    }

    // MARK: Word of the controllers

    /// Returns the identity that `admission` assigns, which the caller must write to all disks, or nil if the node has
    /// it already. Throws `.fenced` if the node has a different identity.
    func identity(after admission: NodeAdmission) throws(DatabaseError) -> NodeIdentity? {
        if identity.node == admission.node, identity.cluster == admission.cluster { return nil }
        guard identity.node == .none else {
            throw DatabaseError(
                .fenced,
                "node id mismatch: this is node \(identity.node), but the controller registered"
                    + " it as \(admission.node)")
        }
        var admitted = identity
        (admitted.node, admitted.cluster) = (admission.node, admission.cluster)
        return admitted
    }

    mutating func written(_ identity: NodeIdentity) { self.identity = identity }

    /// Applies an update of the cluster map, and returns whether the address book has changed. Returns nil if the
    /// update does not follow the current map.
    mutating func follow(_ update: MapUpdate) -> Bool? {
        guard map.apply(update) else { return nil }
        // When a full map comes in pieces, the list of nodes is complete only with the last.
        return update.isFull && update.isLast
            || update.changes.contains {
                switch $0 {
                case .node, .nodeRemoved, .table, .tableRemoved: true
                default: false
                }
            }
    }
}
