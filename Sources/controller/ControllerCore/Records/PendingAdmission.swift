// The process to which a new node id was issued.

import KVBase

/// Stored with a new node's record, and deleted at its first heartbeat. A node that missed the answer registers again
/// without an id, perhaps at another controller, which would otherwise take it for a wiped node.
struct PendingAdmission: Hashable, Sendable {
    /// The keys are among the settings, where older controllers ignore them, because nodes join a
    /// cluster at any format version.
    private static let prefix = StoreKey.setting("admission.")

    let node: NodeID
    let incarnation: UInt64

    fileprivate var put: MetadataChange {
        .put(key: Self.key(node), value: Bytes("\(incarnation)".utf8), lease: .none)
    }

    fileprivate static func key(_ node: NodeID) -> Bytes { prefix + "\(node.rawValue)".utf8 }
}

extension PendingAdmission {
    /// Nil for any other record.
    init?(_ record: MetadataRecord) {
        guard record.key.starts(with: Self.prefix),
            let id = UInt32(String(decoding: record.key[Self.prefix.count...], as: UTF8.self)),
            let incarnation = UInt64(String(decoding: record.value, as: UTF8.self))
        else { return nil }
        self.init(node: NodeID(id), incarnation: incarnation)
    }
}

/// The caller stores the change that each mutation returns.
struct PendingAdmissions: Sendable {
    /// For look-up only.
    private var incarnations: [NodeID: UInt64] = [:]

    init(_ stored: [PendingAdmission]) {
        for admission in stored { incarnations[admission.node] = admission.incarnation }
    }

    func incarnation(of node: NodeID) -> UInt64? { incarnations[node] }

    mutating func add(_ node: NodeID, incarnation: UInt64) -> MetadataChange {
        incarnations[node] = incarnation
        return PendingAdmission(node: node, incarnation: incarnation).put
    }

    /// Nil if the node has none.
    mutating func remove(_ node: NodeID) -> MetadataChange? {
        guard incarnations.removeValue(forKey: node) != nil else { return nil }
        return .delete(key: PendingAdmission.key(node))
    }
}
