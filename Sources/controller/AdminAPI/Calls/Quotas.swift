// Calls that manage the rate limits of users and tables.

import SecurityCore

extension API {
    public struct ListQuotas: APIRequest {
        public typealias Response = QuotasView
        public static let endpoint = Endpoint(
            "quota.list", .viewer, .reads, "List quotas and their current usage")

        public init() {}
    }

    public struct SetQuota: APIRequest {
        public static let endpoint = Endpoint(
            "quota.set", .operator, .changes, "Set the rate limits of a user or table")

        /// What the quota applies to: `user` or `table`.
        public var kind: String
        public var name: String
        /// The limit on requests per second, as a number or `none`. `bytes` is the limit on bytes per second, as a size
        /// or `none`. An omitted limit keeps its value.
        public var requests: String?
        public var bytes: String?

        public init(kind: String, name: String, requests: String? = nil, bytes: String? = nil) {
            self.kind = kind
            self.name = name
            self.requests = requests
            self.bytes = bytes
        }
    }

    public struct RemoveQuota: APIRequest {
        public static let endpoint = Endpoint(
            "quota.remove", .operator, .changes, "Remove the rate limits of a user or table")

        /// What the quota applies to: `user` or `table`.
        public var kind: String
        public var name: String

        public init(kind: String, name: String) {
            self.kind = kind
            self.name = name
        }
    }
}

public struct QuotasView: Codable, Sendable {
    public var quotas: [QuotaView]

    public init(quotas: [QuotaView]) {
        self.quotas = quotas
    }
}

/// A quota and its usage. All figures are per second, summed over all routers.
public struct QuotaView: Codable, Sendable {
    public var kind: String
    public var name: String
    public var exists: Bool
    public var requestsLimit: Nullable<UInt64>
    public var bytesLimit: Nullable<UInt64>
    public var requests: UInt64
    public var bytes: UInt64
    public var refused: UInt64

    public init(
        kind: String, name: String, exists: Bool, requestsLimit: Nullable<UInt64>,
        bytesLimit: Nullable<UInt64>, requests: UInt64, bytes: UInt64, refused: UInt64
    ) {
        self.kind = kind
        self.name = name
        self.exists = exists
        self.requestsLimit = requestsLimit
        self.bytesLimit = bytesLimit
        self.requests = requests
        self.bytes = bytes
        self.refused = refused
    }
}
