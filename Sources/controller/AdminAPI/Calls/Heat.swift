// Calls that read the load history.

import SecurityCore

extension API {
    public struct Heat: APIRequest {
        public typealias Response = HeatView
        public static let endpoint = Endpoint(
            "heat", .viewer, .reads, "Show load by key range over time, to find hot shards")
        public var table: String?
        /// The measure: `requests` (default), `reads`, `writes`, `bytes`, processing `time`, or `slow` requests.
        public var by: String?
        public var node: String?
        /// Restricts the load to the client of this name, or to the unnamed clients of this user.
        public var name: String?
        /// The start of the period, in Unix milliseconds.
        public var since: UInt64?
        public var until: UInt64?
        /// The maximum number of rows.
        public var limit: Int?
        public var columns: Int?

        public init(
            node: String? = nil, name: String? = nil, since: UInt64? = nil, until: UInt64? = nil,
            limit: Int? = nil
        ) {
            self.node = node
            self.name = name
            self.since = since
            self.until = until
            self.limit = limit
        }
    }

    public struct CopyHeat: APIRequest {
        public typealias Response = HeatCopy
        public static let endpoint = Endpoint(
            "heat.copy", .viewer, .reads, "Replicate the load history between controllers",
            isServedByStandby: true, isInternal: true)
        /// The cursor from the previous response.
        public var mark: String?
        /// If this is `node`, the response also includes the load history of each node.
        public var by: String?
        /// If this is `client`, the response also includes the load history of each client.
        public var kind: String?

        public init(mark: String? = nil, by: String? = nil, kind: String? = nil) {
            self.mark = mark
            self.by = by
            self.kind = kind
        }
    }
}

public struct HeatView: Codable, Sendable {
    public struct Column: Codable, Sendable {
        /// The start of the column's time interval, in Unix milliseconds.
        public var at: UInt64
        /// The seconds for which load was recorded; 0 means no data.
        public var seconds: UInt32

        public init(at: UInt64, seconds: UInt32) {
            self.at = at
            self.seconds = seconds
        }
    }

    public struct Row: Codable, Sendable {
        /// The table's name, or null in the row that sums the smaller tables.
        public var table: Nullable<String>
        /// True if the table was dropped, and otherwise absent. The name may have been reused
        /// since.
        public var dropped: Bool?
        public var start: String
        /// The end of the key range, or null if it is unbounded.
        public var end: Nullable<String>
        /// The key range's load in each time column: requests, bytes, microseconds or slow requests, as `HeatView.by`
        /// says.
        public var amounts: [UInt64]

        public init(
            table: Nullable<String>, dropped: Bool? = nil, start: String, end: Nullable<String>,
            amounts: [UInt64]
        ) {
            self.table = table
            self.dropped = dropped
            self.start = start
            self.end = end
            self.amounts = amounts
        }
    }

    /// An event, such as a split or leader change, that is marked on the heat map.
    public struct Mark: Codable, Sendable {
        /// The time of the event, in Unix milliseconds.
        public var at: UInt64
        public var column: Int
        /// The index of the heat map row (key range) that the event concerns, or null unless it concerns exactly one.
        public var row: Nullable<Int>
        /// The kind of the event, as in `TimelineEntryView`.
        public var kind: String
        public var text: String
        public var operation: UInt32?
        /// The kvctl command that shows the event's details. `undo` is the one that reverts it, if any.
        public var show: String
        public var undo: Nullable<String>

        public init(
            at: UInt64, column: Int, row: Nullable<Int>, kind: String, text: String,
            operation: UInt32? = nil, show: String, undo: Nullable<String>
        ) {
            self.at = at
            self.column = column
            self.row = row
            self.kind = kind
            self.text = text
            self.operation = operation
            self.show = show
            self.undo = undo
        }
    }

    public var by: String
    /// The node to which the heat map is restricted, if any. `client` is the client to which it is restricted.
    public var node: String?
    public var client: String?
    /// Caveats about the data.
    public var notes: [String]
    /// The length of each column's time interval, in seconds.
    public var stepSeconds: UInt64
    public var columns: [Column]
    public var rows: [Row]
    /// The events to show on the map, oldest first.
    public var marks: [Mark]
    /// The number of earlier events left out.
    public var omitted: Int

    public init(
        by: String, node: String? = nil, client: String? = nil, notes: [String],
        stepSeconds: UInt64, columns: [Column], rows: [Row], marks: [Mark], omitted: Int
    ) {
        self.by = by
        self.node = node
        self.client = client
        self.notes = notes
        self.stepSeconds = stepSeconds
        self.columns = columns
        self.rows = rows
        self.marks = marks
        self.omitted = omitted
    }
}

/// One page of a controller's load history.
public struct HeatCopy: Codable, Sendable {
    /// The cursor for the next request.
    public var mark: String
    public var more: Bool
    /// The history records, in Base64.
    public var records: String

    public init(mark: String, more: Bool, records: String) {
        self.mark = mark
        self.more = more
        self.records = records
    }
}
