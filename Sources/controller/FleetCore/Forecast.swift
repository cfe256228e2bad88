// What would happen: the answer to a question. Its fields are those of `kvctl cluster whatif -o json`. Times are in milliseconds,
// moments by the wall clock since 1970.

import KVBase

public struct Forecast: Hashable, Sendable, Codable {
    /// Of a node at one time.
    public struct Figures: Hashable, Sendable, Codable {
        public var replicas: Int
        public var leaders: Int
        /// Requests per second to what it leads.
        public var operations: UInt64
        /// Of its replicas' records.
        public var bytes: UInt64
        public var freeBytes: UInt64
        public var totalBytes: UInt64
    }

    public struct Node: Hashable, Sendable, Codable {
        public var name: String
        /// `lost`, `added`, `full`, or else as `kvctl node list` has it.
        public var state: String
        /// Nil of one that was added.
        public var before: Figures?
        /// Nil of one that is lost.
        public var after: Figures?
    }

    /// A decision, or all of one operation.
    public struct Event: Hashable, Sendable, Codable {
        public var at: UInt64
        /// Of the last thing that belongs to it; nil when it is one only.
        public var until: UInt64?
        public var kind: String
        public var text: String
        public var operation: UInt32?
    }

    /// Groups that nobody serves, for the same time.
    public struct Outage: Hashable, Sendable, Codable {
        public var groups: [UInt32]
        public var tables: [String]
        public var at: UInt64
        /// Nil: to the end.
        public var lasts: UInt64?
    }

    /// What would stop groups if it failed next.
    public struct Danger: Hashable, Sendable, Codable {
        /// Nil: these nodes together.
        public var zone: String?
        public var nodes: [String]
        public var groups: [UInt32]
    }

    /// What can be done about it now.
    public struct Advice: Hashable, Sendable, Codable {
        /// Of the controllers' verbs, with its arguments.
        public var verb: String
        public var node: String?
        public var table: String?
        public var shard: UInt32?
        public var at: String?
        public var to: String?
        public var reason: String
    }

    public var question: Question
    /// When the cluster was as it begins, and how far it was watched.
    public var madeAt: UInt64
    public var until: UInt64
    /// Why not as far as was asked for.
    public var limit: String?
    public var course: OutageTimeline
    public var outages: [Outage]
    public var events: [Event]
    /// Earlier ones that are not told.
    public var omitted: Int
    public var nodes: [Node]
    public var dangers: [Danger]
    /// Why nobody could take over the replicas of some node if it failed next; nil: each has somewhere to go.
    public var lack: String?
    /// Copied meanwhile, to other nodes and groups.
    public var copiedBytes: UInt64
    /// What keeps the controller from acting, and what was taken for something that is not known.
    public var notes: [String]
    public var advice: [Advice]
}

extension Forecast.Advice {
    /// `kvctl split orders --shard 3 --at k --to new`, for a shell.
    public var commandLine: String {
        func flag(_ name: String, _ value: String?) -> [String] { value.map { [name, $0] } ?? [] }
        return switch verb {
        case "split":
            Shell.kvctl(
                verb, table ?? "",
                flags: ["--shard", "\(shard ?? 0)"] + flag("--at", at) + flag("--to", to))
        case "move": Shell.kvctl("shard move", "\(shard ?? 0)", flags: flag("--to", to))
        default: Shell.kvctl("node \(verb)", node ?? "")
        }
    }
}
