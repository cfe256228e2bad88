// Calls that read the audit log.

import SecurityCore

extension API {
    public struct ListAudit: APIRequest, TimeRangeRequest {
        public typealias Response = AuditView
        public static let endpoint = Endpoint("audit", .viewer, .reads, "List audit log entries")
        /// The start of the period, in Unix milliseconds.
        public var since: UInt64?
        public var until: UInt64?
        public var limit: Int?

        public init(since: UInt64? = nil, until: UInt64? = nil, limit: Int? = nil) {
            self.since = since
            self.until = until
            self.limit = limit
        }
    }

    public struct VerifyAudit: APIRequest {
        public typealias Response = AuditVerdictView
        public static let endpoint = Endpoint(
            "audit.verify", .viewer, .reads, "Verify the audit log's hash chain")
        /// The `head` (`NUMBER:HASH`) that an earlier verification returned. If given, the log must still match it.
        public var value: String?

        public init(value: String? = nil) {
            self.value = value
        }
    }
}

public struct AuditView: Codable, Sendable {
    public var commands: [AuditedCommandView]

    public init(commands: [AuditedCommandView]) {
        self.commands = commands
    }
}

public struct AuditedCommandView: Codable, Sendable {
    public var number: UInt64
    /// The time of the request, in Unix milliseconds.
    public var at: UInt64
    /// The caller's name, as reported by the client.
    public var caller: String
    /// The caller's authenticated identity, or null if it did not authenticate.
    public var proven: Nullable<String>
    public var address: String
    public var verb: String
    /// The request's arguments as JSON text, which may be truncated.
    public var arguments: String
    /// `done` (accepted and stored; an operation may still be running), `refused` or `unknown`.
    public var outcome: String
    public var text: String

    public init(
        number: UInt64, at: UInt64, caller: String, proven: Nullable<String>, address: String,
        verb: String, arguments: String, outcome: String, text: String
    ) {
        self.number = number
        self.at = at
        self.caller = caller
        self.proven = proven
        self.address = address
        self.verb = verb
        self.arguments = arguments
        self.outcome = outcome
        self.text = text
    }
}

extension AuditedCommandView {
    /// The values of `outcome`.
    public enum Outcome: String, Sendable { case done, refused, unknown }

    public var knownOutcome: Outcome? { Outcome(rawValue: outcome) }
}

public struct AuditVerdictView: Codable, Sendable {
    /// The number of the oldest retained audit entry. `last` is the number of the newest entry, and is below `first` if
    /// the log is empty.
    public var first: UInt64
    public var last: UInt64
    /// The newest entry's number and hash as `NUMBER:HASH`, to store outside the cluster for a later verification. Null
    /// if the log is empty.
    public var head: Nullable<String>
    /// Whether the log is intact.
    public var isWhole: Bool
    public var fault: Nullable<String>

    public init(
        first: UInt64, last: UInt64, head: Nullable<String>, isWhole: Bool, fault: Nullable<String>
    ) {
        self.first = first
        self.last = last
        self.head = head
        self.isWhole = isWhole
        self.fault = fault
    }
}
