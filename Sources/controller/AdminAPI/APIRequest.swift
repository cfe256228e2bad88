// The contract between the controller and its clients: one request type per call.

import SecurityCore

/// The namespace of request types. They are declared in `Calls`, with their responses.
public enum API {}

/// One call of the admin API. The stored properties are its arguments; optional ones may be omitted.
public protocol APIRequest: Codable, Sendable {
    /// The type of the call's response. The default, `NothingView`, is an empty JSON object.
    associatedtype Response: Codable & Sendable = NothingView

    static var endpoint: Endpoint { get }
    /// Alternative names for required arguments. Each key is an alias, and its value is the argument's real name.
    static var aliases: [String: String] { get }
    /// The arguments that the audit log records. By default these are all except `secret`.
    var auditedArguments: [String: JSONValue] { get }
}

extension APIRequest {
    public static var aliases: [String: String] { [:] }

    public var arguments: [String: JSONValue] { JSONValue(encoding: self).fields }

    public var auditedArguments: [String: JSONValue] { arguments.filter { $0.key != "secret" } }
}

/// A call that supports dry runs (`Endpoint.Effect.plans`). With the argument `dryRun`, it changes nothing and responds
/// with a `Plan`.
public protocol PlannableRequest: APIRequest {
    associatedtype Plan: Codable & Sendable = PlanDocument
}

/// The name of a call and the policy that the controller applies before it runs the handler.
public struct Endpoint: Sendable {
    public enum Effect: Sendable {
        /// The call has no lasting effect, and is not audited.
        case reads
        /// The call changes the cluster and is audited. A dry run is refused.
        case changes
        /// The call changes the cluster and is audited. A dry run returns a plan instead.
        case plans
    }

    public let verb: String
    /// The minimum role that a caller needs.
    public let role: OperatorRole
    public let effect: Effect
    public let summary: String
    /// Whether standby controllers respond too, each with its own state.
    public let isServedByStandby: Bool
    /// Whether the call is only for Rangekeeper's own programs, and left out of the published API.
    public let isInternal: Bool

    public init(
        _ verb: String, _ role: OperatorRole, _ effect: Effect, _ summary: String,
        isServedByStandby: Bool = false, isInternal: Bool = false
    ) {
        self.verb = verb
        self.role = role
        self.effect = effect
        self.summary = summary
        self.isServedByStandby = isServedByStandby
        self.isInternal = isInternal
    }
}

/// A request for entries of a log. Times are milliseconds since 1970; `until` is exclusive.
public protocol TimeRangeRequest {
    var since: UInt64? { get }
    var until: UInt64? { get }
    var limit: Int? { get }
}

extension TimeRangeRequest {
    public func includes(_ time: UInt64) -> Bool { time >= since ?? 0 && time < until ?? .max }

    /// Returns the most entries to send, from 1 to `max`: `limit` if given, else `max` if `since` is set, else 50.
    public func entryLimit(max: Int) -> Int {
        Swift.max(1, min(limit ?? (since == nil ? 50 : max), max))
    }
}

/// The response of a call that returns no data.
public struct NothingView: Codable, Sendable {
    public init() {}
}
