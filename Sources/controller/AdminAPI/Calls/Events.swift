// Calls that read the event log.

import SecurityCore

/// A request that can be restricted to one table, node, group, shard or operation. If several of these fields are set,
/// only the first applies.
public protocol SubjectRequest {
    var table: String? { get set }
    var node: String? { get set }
    var group: UInt32? { get set }
    var shard: UInt32? { get set }
    var operation: UInt32? { get set }
}

extension API {
    public struct ListDecisions: APIRequest, SubjectRequest, TimeRangeRequest {
        public typealias Response = DecisionsView
        public static let endpoint = Endpoint(
            "why", .viewer, .reads, "List decisions and refusals, with their reasons")
        public var table: String?
        public var node: String?
        public var group: UInt32?
        public var shard: UInt32?
        public var operation: UInt32?
        /// The start of the period, in Unix milliseconds.
        public var since: UInt64?
        public var until: UInt64?
        public var limit: Int?

        public init(
            table: String? = nil, node: String? = nil, operation: UInt32? = nil,
            since: UInt64? = nil, until: UInt64? = nil, limit: Int? = nil
        ) {
            self.table = table
            self.node = node
            self.operation = operation
            self.since = since
            self.until = until
            self.limit = limit
        }
    }

    public struct ListEvents: APIRequest, SubjectRequest, TimeRangeRequest {
        public typealias Response = TimelineView
        public static let endpoint = Endpoint(
            "story", .viewer, .reads, "List entries of the event log")
        public var table: String?
        public var node: String?
        public var group: UInt32?
        public var shard: UInt32?
        public var operation: UInt32?
        /// The start of the period, in Unix milliseconds.
        public var since: UInt64?
        public var until: UInt64?
        public var limit: Int?
        /// Selects the entries of this kind, such as `operation`. The value `change` selects changes made by people.
        public var kind: String?
        /// Search terms, all of which must occur.
        public var words: String?
        /// Lists each step of an operation separately.
        public var steps: Bool?

        public init(
            table: String? = nil, node: String? = nil, operation: UInt32? = nil,
            since: UInt64? = nil, until: UInt64? = nil, limit: Int? = nil, kind: String? = nil,
            words: String? = nil, steps: Bool? = nil
        ) {
            self.table = table
            self.node = node
            self.operation = operation
            self.since = since
            self.until = until
            self.limit = limit
            self.kind = kind
            self.words = words
            self.steps = steps
        }
    }

    public struct CompareState: APIRequest, SubjectRequest {
        public typealias Response = ComparisonView
        public static let endpoint = Endpoint(
            "story.compare", .viewer, .reads, "List what differs between a point in time and now")
        public var table: String?
        public var node: String?
        public var group: UInt32?
        public var shard: UInt32?
        public var operation: UInt32?
        /// The point in time to compare with, in Unix milliseconds.
        public var since: UInt64
        public var limit: Int?

        public init(since: UInt64, limit: Int? = nil) {
            self.since = since
            self.limit = limit
        }
    }
}

/// An event in machine-readable form. docs/reference/events.md lists the types and their fields.
public struct EventView: Codable, Sendable {
    public var type: String
    /// The event's fields, as a JSON object.
    public var fields: JSONValue

    public init(type: String, fields: JSONValue) {
        self.type = type
        self.fields = fields
    }
}

public struct TimelineEntryView: Codable, Sendable {
    /// The time of the entry's first step, in Unix milliseconds.
    public var at: UInt64
    /// The time of the last step, if that is later.
    public var until: UInt64?
    /// The kind of entry: `command`, `operation`, `decision`, `leaders`, `daemon`, `finding`, `relief` or `alert`.
    public var kind: String
    public var text: String
    /// One event per step.
    public var events: [EventView]
    /// The objects that a finding, an alert or its resolution concerns.
    public var subjects: [SubjectView]?
    public var nodes: [String]
    public var groups: [UInt32]
    public var shard: UInt32?
    public var table: String?
    public var operation: UInt32?
    /// The audited command that caused the entry, if any.
    public var command: AuditedCommandView?

    public init(
        at: UInt64, until: UInt64? = nil, kind: String, text: String, events: [EventView],
        nodes: [String], groups: [UInt32], shard: UInt32? = nil, table: String? = nil,
        operation: UInt32? = nil, command: AuditedCommandView? = nil
    ) {
        self.at = at
        self.until = until
        self.kind = kind
        self.text = text
        self.events = events
        self.nodes = nodes
        self.groups = groups
        self.shard = shard
        self.table = table
        self.operation = operation
        self.command = command
    }
}

public struct TimelineView: Codable, Sendable {
    public var entries: [TimelineEntryView]
    /// The number of earlier entries that the limit cut off.
    public var omitted: Int
    /// The request's search terms, echoed to show that they were applied.
    public var words: String?

    public init(entries: [TimelineEntryView], omitted: Int, words: String? = nil) {
        self.entries = entries
        self.omitted = omitted
        self.words = words
    }
}

public struct DifferenceView: Codable, Sendable {
    /// What has changed: `setting`, `node`, `table`, `shard` or `replicas`.
    public var kind: String
    public var what: String
    /// The value at the earlier time, or empty if the object did not exist then. `now` is the current value, or empty
    /// if the object no longer exists.
    public var then: String
    public var now: String
    /// When the value last changed, in Unix milliseconds.
    public var at: UInt64
    public var setting: String?
    public var table: String?
    public var shard: UInt32?
    public var nodes: [String] = []
    public var groups: [UInt32] = []

    public init(
        kind: String, what: String, then: String, now: String, at: UInt64, table: String? = nil,
        nodes: [String] = [], groups: [UInt32] = []
    ) {
        self.kind = kind
        self.what = what
        self.then = then
        self.now = now
        self.at = at
        self.table = table
        self.nodes = nodes
        self.groups = groups
    }
}

public struct ComparisonView: Codable, Sendable {
    /// The time compared with, in Unix milliseconds. It is later than requested if the event log does not go back that
    /// far.
    public var since: UInt64
    /// Why the event log does not go back to the requested time, or nil if it does.
    public var limit: String?
    public var differences: [DifferenceView]
    public var omitted: Int

    public init(since: UInt64, limit: String? = nil, differences: [DifferenceView], omitted: Int) {
        self.since = since
        self.limit = limit
        self.differences = differences
        self.omitted = omitted
    }
}
