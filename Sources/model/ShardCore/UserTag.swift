/// Tells a node which requests belong to the same user, so that it can divide its queues between users. It takes one
/// byte of an operation's header, and has no meaning in the log. Needs `FormatVersion.fairShares`.
///
/// Routers derive it from the user's position in the cluster's list of users. Beyond 255 users, some have the same tag.
public struct UserTag: Hashable, Comparable, Sendable {
    /// The tag of a node's own operations, and of tools.
    @inlinable public static var untagged: UserTag { UserTag(rawValue: 0) }

    public let rawValue: UInt8

    @inlinable public init(rawValue: UInt8) { self.rawValue = rawValue }

    public init(position: Int) { rawValue = UInt8(1 + position % Int(UInt8.max)) }

    @inlinable public static func == (left: UserTag, right: UserTag) -> Bool {
        left.rawValue == right.rawValue
    }

    @inlinable public static func < (left: UserTag, right: UserTag) -> Bool {
        left.rawValue < right.rawValue
    }
}

extension ClientOperation {
    public var user: UserTag { UserTag(rawValue: bytes[OperationEncoding.recordFlagsOffset]) }
}
