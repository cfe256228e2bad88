import KVBase

/// Records which process was given a new node ID, until that node's first heartbeat. If the node misses the response,
/// it registers again without an ID, perhaps at another controller. Without this record, it would be mistaken for a
/// node whose disks were wiped.
struct PendingAdmission: Hashable, Sendable {
    /// The key prefix of pending admissions. It begins with the prefix of settings so that controllers that do not know
    /// the records ignore them.
    private static let prefix = StoreKey.setting("admission.")

    let node: NodeID
    let incarnation: UInt64

    fileprivate var put: MetadataChange {
        .put(key: Self.key(node), value: Bytes("\(incarnation)".utf8), lease: .none)
    }

    fileprivate static func key(_ node: NodeID) -> Bytes { prefix + "\(node.rawValue)".utf8 }
}

extension PendingAdmission {
    /// Decodes an admission. Fails for any other metadata record.
    init?(_ record: MetadataRecord) {
        guard record.key.starts(with: Self.prefix),
            let id = UInt32(String(decoding: record.key[Self.prefix.count...], as: UTF8.self)),
            let incarnation = UInt64(String(decoding: record.value, as: UTF8.self))
        else { return nil }
        self.init(node: NodeID(id), incarnation: incarnation)
    }
}

/// Tracks the new nodes that have not sent a heartbeat yet. The caller stores the change that each mutation returns.
struct PendingAdmissions: Sendable {
    /// The process that was given each node ID. Its iteration order is never used.
    private var incarnations: [NodeID: UInt64] = [:]

    init(_ stored: [PendingAdmission]) {
        for admission in stored { incarnations[admission.node] = admission.incarnation }
    }

    func incarnation(of node: NodeID) -> UInt64? { incarnations[node] }

    mutating func add(_ node: NodeID, incarnation: UInt64) -> MetadataChange {
        incarnations[node] = incarnation
        return PendingAdmission(node: node, incarnation: incarnation).put
    }

    /// Forgets the node's pending admission. Returns the metadata change that deletes its record, or nil if the node
    /// has none.
    mutating func remove(_ node: NodeID) -> MetadataChange? {
        guard incarnations.removeValue(forKey: node) != nil else { return nil }
        return .delete(key: PendingAdmission.key(node))
    }
}
