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

    /// Where the nodes are, and what the tables are called.
    var book: AddressBook { map.revision == .none ? keptBook : AddressBook(map) }

    /// The nodes of the address book.
    var nodes: [Node] { map.revision == .none ? keptBook.nodes : Array(map.nodes.elements) }

    mutating func restore(_ book: AddressBook) { keptBook = book }

    /// Whether the id and the name may belong to the same node, going by the known nodes.
    func isNode(_ id: NodeID, named name: String) -> Bool {
        // A new one may be known to others first.
        nodes.first { $0.id == id || $0.name == name }.map { $0.id == id && $0.name == name }
            ?? true
    }

    // MARK: Word of the controllers

    /// The identity to write to all disks, or nil if the node has it already. Throws if it has another one.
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

    /// Applies an update of the cluster map. Returns nil if it does not follow the current map, or else whether the book
    /// changed.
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
