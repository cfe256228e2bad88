// The result of a what-if simulation of a `Question`. Its fields are those of `kvctl cluster whatif -o json`. Durations
// are in milliseconds, and times in milliseconds since 1970.

import KVBase
import SettingsCore

public struct Forecast: Hashable, Sendable, Codable {
    /// A node's load and size at one time.
    public struct Figures: Hashable, Sendable, Codable {
        public var replicas: Int
        public var leaders: Int
        /// The requests per second to the groups that the node leads.
        public var operations: UInt64
        /// The total size of the records in the node's replicas.
        public var bytes: UInt64
        public var freeBytes: UInt64
        public var totalBytes: UInt64
    }

    public struct Node: Hashable, Sendable, Codable {
        public var name: String
        /// The node's state at the end: `lost`, `added`, `full`, or else as `kvctl node list` shows it.
        public var state: String
        /// The node's load and size at the start, or nil if it was not running or the forecast adds it.
        public var before: Figures?
        /// The node's load and size at the end, or nil if it is not running then.
        public var after: Figures?
    }

    /// One decision of the simulated controller, or all its decisions about one operation.
    public struct Event: Hashable, Sendable, Codable {
        public var at: UInt64
        /// The time of the event's last decision, or nil if it has only one.
        public var until: UInt64?
        public var kind: String
        public var text: String
        public var operation: UInt32?
    }

    /// Groups that are unavailable during the same period.
    public struct Outage: Hashable, Sendable, Codable {
        public var groups: [UInt32]
        public var tables: [String]
        public var at: UInt64
        /// The duration of the outage, or nil if it lasts to the end of the forecast.
        public var lasts: UInt64?
    }

    /// A failure of nodes or of a zone that would make groups unavailable if it happened next.
    public struct Danger: Hashable, Sendable, Codable {
        /// The zone that fails, or nil if the listed nodes fail together.
        public var zone: String?
        public var nodes: [String]
        public var groups: [UInt32]
    }

    /// An action that an operator can take now.
    public struct Advice: Hashable, Sendable, Codable {
        /// The admin verb to run: `drain`, `split` or `move`. The optional properties below are its arguments.
        public var verb: String
        public var node: String?
        public var table: String?
        public var shard: UInt32?
        public var at: String?
        public var to: String?
        public var reason: String
    }

    public var question: Question
    /// The time of the cluster state that the forecast starts from, in Unix milliseconds. `until` is the simulated time
    /// at which it ended.
    public var madeAt: UInt64
    public var until: UInt64
    /// A note on the limit that cut the simulation short, or nil if it ran to its end.
    public var limit: String?
    public var course: OutageTimeline
    public var outages: [Outage]
    public var events: [Event]
    /// The number of early decisions that are missing from `events`, because the simulated controller no longer stored
    /// them.
    public var omitted: Int
    public var nodes: [Node]
    public var dangers: [Danger]
    /// Why some node's replicas could not be replaced if it failed next, or nil.
    public var lack: String?
    /// The bytes copied to other nodes and groups during the forecast.
    public var copiedBytes: UInt64
    /// Notes on what blocks the controller, and on assumptions made for unknown values.
    public var notes: [String]
    public var advice: [Advice]
}

extension Forecast.Advice {
    /// The advice as a shell command, such as `kvctl split orders --shard 3 --at k --to new`.
    public var commandLine: String {
        func flag(_ name: String, _ value: String?) -> [String] {
            value.map { FlagValue.words(name, $0) } ?? []
        }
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
