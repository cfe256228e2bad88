import KVBase
import TelemetryCore

/// The telemetry of client requests (counts, errors and latency) over the last few seconds, in total and for each
/// router that is reporting.
public struct ClientTraffic: Sendable {
    public static let spanMax = Nanoseconds.seconds(5)

    let total: TelemetryWindow
    private let byRouter: [(name: String, window: TelemetryWindow)]

    /// Takes the telemetry of the last `spanMax`, or of half of `sustain` if that is shorter. A problem must last for
    /// `sustain` to be reported, so a single event leaves the window before that.
    public init(
        _ telemetry: ClusterTelemetry, routers: [String], sustain: Nanoseconds, now: Instant
    ) {
        let span = min(Self.spanMax, Nanoseconds(sustain.count / 2))
        total = telemetry.clientWindow(span, now: now) ?? TelemetryWindow()
        byRouter = routers.compactMap { name in
            telemetry.window(of: .router(name), span, now: now).map { (name, $0) }
        }
    }

    func routers(where isAffected: (TelemetryWindow) -> Bool) -> [Subject] {
        byRouter.filter { isAffected($0.window) }.map { .router($0.name) }
    }
}
