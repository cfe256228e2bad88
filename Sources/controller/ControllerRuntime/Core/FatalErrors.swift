import EventLoop
import KVBase
import SystemdSupport

/// Ends or restarts the process after the first error from which the controller cannot recover.
final class FatalErrors {
    /// The delay before a controller that ran out of disk space, file descriptors or threads restarts.
    private static let restartDelay = Nanoseconds.seconds(2)

    private let core: CoreDriver
    private let metrics: ControllerMetrics
    private let log: ComponentLog
    private let reexecute: (String) -> Void
    private let onFailure: (DatabaseError) -> Void
    private var hasFailed = false

    init(
        core: CoreDriver, metrics: ControllerMetrics, log: ComponentLog,
        reexecute: @escaping (String) -> Void, onFailure: @escaping (DatabaseError) -> Void
    ) {
        self.core = core
        self.metrics = metrics
        self.log = log
        self.reexecute = reexecute
        self.onFailure = onFailure
    }

    func fail(_ error: DatabaseError) {
        guard !core.isStopping, !hasFailed else { return }
        hasFailed = true
        metrics.standDown()
        log.error(
            "fatal error: the controller cannot continue", [LogField("reason", error.message)])
        guard error.fault?.isTransient == true else { return onFailure(error) }
        core.loop.schedule(after: Self.restartDelay) { [reexecute] in reexecute(error.message) }
    }
}
