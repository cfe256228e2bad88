// `upgrade status|finalize|hold`: finalizing the format version after a rolling upgrade.

import AdminAPI
import Glibc
import KVBase
import OperatorClient

/// Shows, finalizes and holds a format upgrade.
enum UpgradeCommands {
    static let commands: [Command] = [
        Command(
            path: ["upgrade", "status"],
            summary: "show the progress of a rolling upgrade and the next step",
            details: """
                The format version sets which disk and wire formats the cluster writes. The next one is finalized
                once all daemons have supported it for upgrade.after (kvctl config list). Until then rollback is possible:
                each daemon can run the previous release on its current data.
                """,
            examples: ["upgrade status --dir /tmp/rk", "upgrade status --dir /tmp/rk -o json"],
            run: { (invocation) throws(Failure) in
                return invocation.output.print(
                    try Cluster(invocation).call(API.UpgradeStatus()), UpgradeReport.lines)
            }),
        Command(
            path: ["upgrade", "finalize"],
            summary: "finalize a rolling upgrade now; rollback becomes impossible",
            details: """
                All daemons must be running and support the new format version. Returns once it is finalized.
                Asks for confirmation; --yes is required in non-interactive use.
                """,
            flags: [
                .option(
                    "without", "NAME,...",
                    "skip these stopped routers and empty or permanently lost nodes; they cannot rejoin with the old release"
                ),
                .yes,
            ],
            examples: ["upgrade finalize --dir /tmp/rk", "upgrade finalize --yes --dir /tmp/rk"],
            run: finishUpgrade),
        Command(
            path: ["upgrade", "hold"],
            summary: "postpone finalizing an upgrade, to keep rollback possible",
            flags: [.toggle("end", "release the hold, so that the upgrade can be finalized")],
            examples: ["upgrade hold --dir /tmp/rk", "upgrade hold --end --dir /tmp/rk"],
            run: holdUpgrade),
    ]

    /// Finalizes, one after the other, every format version that all daemons support.
    private static func finishUpgrade(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let cluster = try Cluster(invocation)
        let names = invocation.list("without")
        var status = try cluster.call(API.UpgradeStatus())
        var isFirst = true
        while let next = status.next.value,
            isFirst || isSupportedByAll(status.body, next, without: names)
        {
            if isFirst {
                try invocation.confirmation.require(
                    "once format version \(next) is finalized, no daemon can roll back to the previous release",
                    word: "finish")
            }
            isFirst = false
            try finish(cluster, API.FinishUpgrade(without: names))
            status = try wait(cluster, "is not finalized yet") { $0.level >= next }
        }
        return invocation.output.print(status) { status, _ in [status.summary] }
    }

    private static func isSupportedByAll(
        _ status: UpgradeView, _ level: UInt8, without names: [String]
    )
        -> Bool
    {
        status.daemons.allSatisfy {
            $0.highest.value ?? 0 >= level || names.contains($0.name)
        }
    }

    /// Asks the controller to finalize the next format version, and retries for 5 s while it is busy with an upgrade
    /// step.
    private static func finish(_ cluster: Cluster, _ request: API.FinishUpgrade) throws(Failure) {
        let deadline = Deadline(seconds: 5)
        while true {
            do throws(Failure) {
                try cluster.call(request)
                return
            } catch {
                guard error.code == .unhealthy, !deadline.hasPassed else { throw error }
                usleep(100_000)
            }
        }
    }

    private static func holdUpgrade(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let cluster = try Cluster(invocation)
        let before = try cluster.call(API.UpgradeStatus()).level
        try cluster.call(
            API.SetSetting(name: "upgrade.hold", value: invocation.has("end") ? "default" : "on"))
        let status = try wait(cluster, "is still being finalized") {
            guard invocation.has("end") else { return $0.phase != "closing" }
            // If no daemon blocks the upgrade, the controller is about to leave this phase.
            return $0.phase != "mixed"
                || $0.daemons.contains { $0.obstacle.value != nil }
        }
        invocation.output.print(status) { status, _ in [status.summary] }
        guard invocation.has("end") || status.level == before else {
            throw Failure(
                .refused,
                "the format version was finalized before the hold took effect: rollback is "
                    + "no longer possible")
        }
        return .ok
    }

    /// Polls the upgrade status until `isDone` accepts it, and returns it. A change takes time, because all disks must
    /// record a new format version. After 30 s or on Ctrl-C, throws an error that includes `problem`.
    private static func wait(
        _ cluster: Cluster, _ problem: String, until isDone: (UpgradeView) -> Bool
    ) throws(Failure) -> APIReply<UpgradeView> {
        let deadline = Deadline(seconds: 30)
        let signals = SignalWatch()
        while true {
            let status = try cluster.call(API.UpgradeStatus())
            if isDone(status.body) { return status }
            let isInterrupted = signals.waitForStop(milliseconds: 100)
            guard isInterrupted || deadline.hasPassed else { continue }
            throw Failure(
                isInterrupted ? .interrupted : .timeout,
                "format version \(status.next.value ?? status.level) \(problem); the request stays in effect, see: kvctl upgrade status"
            )
        }
    }
}

enum UpgradeReport {
    static func lines(_ status: UpgradeView, _ palette: Palette) -> [String] {
        let next = next(status.daemons, status.next.value ?? 0)
        let table = palette.table(status.daemons, ["DAEMON", "VERSION", "FORMATS", "STATE"]) {
            daemon in
            let levels = [daemon.lowest, daemon.highest].compactMap(\.value)
            let obstacle = daemon.obstacle.value ?? (daemon.up ? nil : "down")
            let state = obstacle.map { palette.warning($0) } ?? "ready"
            return [
                daemon.name, daemon.version.value ?? "unknown",
                Set(levels).sorted().map { "\($0)" }.joined(separator: " to "),
                state + (daemon.name == next?.name ? ", next" : ""),
            ]
        }
        var lines = [status.summary] + table
        if let next {
            let unit =
                switch next.kind {
                case "controller": "kvcontrollerd"
                case "node": "kvnode@\(next.name)"
                default: "kvrouter"
                }
            lines.append(
                "next, on the machine of \(next.name), when its package is installed: "
                    + "systemctl restart \(Shell.quote(unit))")
        }
        switch status.phase {
        case "waiting":
            lines.append("to finalize now: kvctl upgrade finalize; to postpone: kvctl upgrade hold")
        case "closing": lines.append("to postpone: kvctl upgrade hold")
        case "held": lines.append("to resume: kvctl upgrade hold --end")
        default: break
        }
        return lines
    }

    /// Returns the daemon to upgrade next: the first that does not support the format version `level`, but the active
    /// controller only after the other controllers.
    private static func next(_ daemons: [UpgradeView.Daemon], _ level: UInt8) -> UpgradeView.Daemon?
    {
        let old = daemons.filter { $0.highest.value ?? level < level }
        let kind = old.first?.kind
        return old.first { $0.kind == kind && !$0.acting } ?? old.first
    }
}
