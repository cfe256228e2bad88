// The things that findings are about.

import KVBase

public struct Subject: Hashable, Sendable {
    /// The type of a subject. The raw values appear in JSON and in the event log.
    public enum Kind: String, CaseIterable, Sendable {
        case node, router, controller, zone, host, group, table, shard, disk, operation, client

        public var isDaemon: Bool { self == .node || self == .router || self == .controller }
    }

    public let kind: Kind
    public let name: String

    public init(_ kind: Kind, _ name: String) {
        self.kind = kind
        self.name = name
    }

    public static func node(_ name: String) -> Subject { Subject(.node, name) }
    public static func router(_ name: String) -> Subject { Subject(.router, name) }
    public static func controller(_ name: String) -> Subject { Subject(.controller, name) }
    public static func zone(_ name: String) -> Subject { Subject(.zone, name) }
    public static func host(_ name: String) -> Subject { Subject(.host, name) }
    public static func table(_ name: String) -> Subject { Subject(.table, name) }
    /// Returns the subject for a disk. Its path is unique only together with its node.
    public static func disk(_ path: String) -> Subject { Subject(.disk, path) }
    public static func client(_ name: String) -> Subject { Subject(.client, name) }
    public static func group(_ id: GroupID) -> Subject { Subject(.group, "\(id.rawValue)") }
    public static func shard(_ id: ShardID) -> Subject { Subject(.shard, "\(id.rawValue)") }

    public static func operation(_ id: some IntegerIdentity) -> Subject {
        Subject(.operation, "\(id.rawValue)")
    }
}

extension [String] {
    /// Joins the first `limit` names and counts the rest, as in `a, b and 3 more`.
    public func abbreviated(to limit: Int = 8) -> String {
        prefix(limit).joined(separator: ", ") + (count > limit ? " and \(count - limit) more" : "")
    }
}
