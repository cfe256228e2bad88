import KVBase

/// Notices when no Alertmanager sends this controller the heartbeat of the alert `KVWatchdog`. Its arrival shows that
/// Prometheus evaluates the rules, and that an Alertmanager gets their alerts and sends notifications. It also names the
/// receivers that fail.
public struct AlertingCheck {
    public struct Heartbeats: Equatable, Sendable {
        /// How many have arrived since the process started.
        public var count: UInt64
        /// The kinds of receiver, such as `email`, that have failed lately according to the newest heartbeat.
        public var failing: [String]

        public init(count: UInt64 = 0, failing: [String] = []) {
            (self.count, self.failing) = (count, failing)
        }
    }

    /// How long heartbeats may be missing before a finding is raised. The shipped Alertmanager routes send one at least
    /// every 90 s, and a restart of Alertmanager can delay it by as much.
    public static let silenceMax = Nanoseconds.seconds(300)

    /// The number of heartbeats, and when this check first saw that number.
    private var last: (count: UInt64, at: Instant)?

    public init() {}

    public mutating func finding(_ heartbeats: Heartbeats, machines: Int, now: Instant) -> Finding?
    {
        if let silence = silence(heartbeats: heartbeats.count, machines: machines, now: now) {
            return silence
        }
        guard !heartbeats.failing.isEmpty else { return nil }
        return Finding(
            .noAlerting, .risk,
            text: "alerts may reach nobody: Alertmanager could not notify by "
                + "\(heartbeats.failing.joined(separator: " and ")) within the last 30 minutes",
            advice: "read the reason in Alertmanager's journal, and correct the receiver")
    }

    /// Returns a notice if the number of heartbeats has not changed for `silenceMax`. A cluster on a single machine is
    /// treated as a trial, and gets no notice unless it has had a heartbeat.
    private mutating func silence(heartbeats: UInt64, machines: Int, now: Instant) -> Finding? {
        guard let last, last.count == heartbeats else {
            last = (heartbeats, now)
            return nil
        }
        guard now - last.at >= Self.silenceMax, heartbeats > 0 || machines > 1 else { return nil }
        guard heartbeats > 0 else {
            return Finding(
                .noAlerting, .notice,
                text: "alerts may reach nobody: no Alertmanager sends its heartbeat",
                advice:
                    "add alertmanager to the topology file, or let your own send KVWatchdog to /alerts/heartbeat on every controller"
            )
        }
        var finding = Finding(
            .noAlerting, .notice,
            text: "alerts may reach nobody: the heartbeat from Alertmanager has stopped",
            advice:
                "check that Prometheus and Alertmanager run, and that KVWatchdog is not silenced"
        )
        finding.age = now - last.at
        return finding
    }
}
