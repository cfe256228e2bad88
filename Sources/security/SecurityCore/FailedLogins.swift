// Summarizes failed logins, so that password guessing cannot push other entries out of the audit log.

import KVBase

/// Rate-limits reports of failed logins. The first failure is reported at once. The pause between
/// reports then doubles from a minute to an hour, and starts over after a day without a report.
public struct FailedLogins: Sendable {
    /// A number of failed logins, with the user, address and tool of the latest one.
    public struct Report: Equatable, Sendable {
        public var count: Int
        public var user: String
        public var address: SocketAddress
        /// The program used for the login: `console` or `kvctl`.
        public var tool: String
    }

    private static let pauseMin = Nanoseconds.seconds(60)
    private static let pauseMax = Nanoseconds.seconds(3_600)
    private static let retention = Nanoseconds.seconds(86_400)

    private var pending: Report?
    private var nextReport = Instant.origin
    private var pause = Self.pauseMin

    public init() {}

    public mutating func record(user: String, address: SocketAddress, tool: String) {
        pending = Report(count: (pending?.count ?? 0) + 1, user: user, address: address, tool: tool)
    }

    /// The failures since the last report; nil if there are none, or no report is due.
    public mutating func popReport(now: Instant) -> Report? {
        guard let report = pending, now >= nextReport else { return nil }
        if now - nextReport >= Self.retention { pause = Self.pauseMin }
        pending = nil
        nextReport = now + pause
        pause = min(pause * 2, Self.pauseMax)
        return report
    }
}
