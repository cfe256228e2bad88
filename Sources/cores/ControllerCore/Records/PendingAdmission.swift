// The process to which a new node id was issued.

import KVBase

/// Stored with a new node's record, and deleted at its first heartbeat. A node that missed the answer registers again
/// without an id, perhaps at another controller, which would otherwise take it for a wiped node.
struct PendingAdmission: Hashable, Sendable {
    /// Among the settings, where older controllers ignore it: nodes join a new cluster before its format version rises.
    private static let prefix = StoreKey.setting("admission.")

    let node: NodeID
    let incarnation: UInt64

    var put: MetadataChange {
        .put(key: Self.key(node), value: Bytes("\(incarnation)".utf8), lease: .none)
    }

    static func key(_ node: NodeID) -> Bytes { prefix + "\(node.rawValue)".utf8 }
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
