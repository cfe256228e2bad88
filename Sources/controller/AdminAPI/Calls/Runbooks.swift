// The call that applies a runbook to the cluster's current state.

import SecurityCore

extension API {
    public struct ShowRunbook: APIRequest, SubjectRequest {
        public typealias Response = RunbookView
        public static let endpoint = Endpoint(
            "runbook", .viewer, .reads, "Show the runbook for a finding or alert")
        /// The code of a finding or the name of an alert.
        public var name: String
        public var table: String?
        public var node: String?
        public var group: UInt32?
        public var shard: UInt32?
        public var operation: UInt32?

        public init(name: String) {
            self.name = name
        }
    }
}

public struct RunbookView: Codable, Sendable {
    /// An active finding or alert.
    public struct Case: Codable, Sendable {
        public var code: String
        /// The severity of a finding. It is absent for alerts.
        public var severity: String?
        public var text: String
        public var advice: String?

        public init(code: String, severity: String? = nil, text: String, advice: String? = nil) {
            self.code = code
            self.severity = severity
            self.text = text
            self.advice = advice
        }
    }

    public struct Block: Codable, Sendable {
        /// The kind of block: `heading`, `text` (Markdown), `code` or `command`.
        public var kind: String
        public var text: String
        /// The purpose of the command, in a `command` block. `example` is its sample output.
        public var comment: String?
        public var example: String?
        /// The arguments of a diagnostic kvctl command. Clients must check that it is read-only before running it.
        public var words: [String]?
        /// The progress of a mitigation command, if the controller can determine it.
        public var step: StepView?

        public init(kind: String, text: String, comment: String? = nil, words: [String]? = nil) {
            self.kind = kind
            self.text = text
            self.comment = comment
            self.words = words
        }
    }

    public var code: String
    public var title: String
    /// When the operator should act on the finding or alert: `now`, `perhaps`, `later` or `no`.
    public var urgency: String
    public var verdict: String
    /// The code of a critical finding that should be handled before this one, if there is one.
    public var first: String?
    public var cases: [Case]
    public var omitted: Int
    /// The names that replace the placeholders in commands, keyed by `node`, `table`, `group`, `shard` or `operation`.
    public var names: [String: String]
    public var blocks: [Block]

    public init(
        code: String, title: String, urgency: String, verdict: String, cases: [Case], omitted: Int,
        names: [String: String], blocks: [Block]
    ) {
        self.code = code
        self.title = title
        self.urgency = urgency
        self.verdict = verdict
        self.cases = cases
        self.omitted = omitted
        self.names = names
        self.blocks = blocks
    }
}

public struct StepView: Codable, Sendable {
    /// The progress of a runbook's mitigation step: `done`, `running`, `next` (should be run now), `needless` (should
    /// not be run now), or `later` (an earlier step is not done).
    public var state: String
    /// Why the step should not be run now, if its state is `needless`.
    public var reason: String?
    /// The ID of the operation that is carrying out the step.
    public var operation: UInt32?
    /// The name of the API call that performs the step, if its state is `next`. `arguments` holds its arguments.
    public var verb: String?
    public var arguments: JSONValue?

    public init(
        state: String, reason: String? = nil, operation: UInt32? = nil, verb: String? = nil,
        arguments: JSONValue? = nil
    ) {
        self.state = state
        self.reason = reason
        self.operation = operation
        self.verb = verb
        self.arguments = arguments
    }
}
