// Reading Redis keys from the data backup. A read belongs to its connection, and ends with it.

import SecurityCore

extension API {
    public struct OpenKeyRead: APIRequest {
        public typealias Response = KeyReadView
        public static let endpoint = Endpoint(
            "keys.read", .operator, .changes,
            "Start reading Redis keys from the data backup; poll keys.page for them",
            isInternal: true)

        /// A glob pattern, as for SCAN.
        public var pattern: String
        /// The recovery point to read, such as `time:MILLISECONDS` or `before-flush`. See `PlanTableRestore.at` for all
        /// forms.
        public var at: String
        /// The Redis database, from 0 (the default) to 15.
        public var database: Int?
        /// Whether to include the stream counters `maxDeletedId` and `entriesAdded`.
        public var streamCounters: Bool?

        public init(pattern: String, at: String) {
            self.pattern = pattern
            self.at = at
        }
    }

    public struct NextKeyPage: APIRequest {
        public typealias Response = KeyPageView
        public static let endpoint = Endpoint(
            "keys.page", .operator, .reads, "Take the next keys of this connection's keys.read",
            isInternal: true)

        public init() {}
    }
}

public struct KeyReadView: Codable, Sendable {
    /// The recovery point that is read, as a sequencer. If the request named a flush or drop, such as `before-flush`,
    /// that name is returned unchanged.
    public var moment: String
    /// Whether keys that the caller may not read are left out, as in SCAN.
    public var isRestricted: Bool

    public init(moment: String, isRestricted: Bool) {
        self.moment = moment
        self.isRestricted = isRestricted
    }
}

/// One page of keys from the data backup. It is empty if the next keys are not ready yet.
public struct KeyPageView: Codable, Sendable {
    /// The keys, in the JSON Lines format of `kvctl keys export`.
    public var lines = ""
    /// The matching tables that are left out because they have non-default options, which a Redis hash cannot
    /// represent.
    public var omitted: [String] = []
    public var isLast = false
    /// If the read is from just before a flush or drop, the name of that recovery point, which can be passed as `at`.
    public var deletion: String?

    public init() {}
}
