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
        /// The recovery point, in the forms that `PlanTableRestore.at` accepts.
        public var at: String
        /// The Redis database, from 0 (the default) to 15.
        public var database: Int?
        /// Whether streams include `maxDeletedId` and `entriesAdded`, which kvctl 0.4 would refuse.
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
    /// The recovery point as a sequencer, or as it was given if it names a flush or drop.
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
    /// Matching tables that are left out because they have options.
    public var omitted: [String] = []
    public var isLast = false
    /// The flush or drop that was selected, as a value for `at`.
    public var deletion: String?

    public init() {}
}
