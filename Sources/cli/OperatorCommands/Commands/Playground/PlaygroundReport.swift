// A snapshot of a playground's daemons and of its cluster's health.

import AdminAPI
import OperatorClient

struct PlaygroundReport {
    struct Daemon {
        var plan: DaemonPlan
        var pid: Int32?
        /// `running`, `died` (it was not stopped by kvctl) or `stopped`.
        var state: String
    }

    let daemons: [Daemon]
    private let removedNodes: [String]
    /// The controller's response to `status`, or nil if no controller responds.
    let status: APIReply<StatusView>?

    init(_ playground: Playground, timeout: Double) {
        removedNodes = playground.state.removedNodes ?? []
        daemons = playground.daemons.map { plan in
            let process = playground.state.processes[plan.name]
            let state =
                playground.isRunning(plan) ? "running" : process == nil ? "stopped" : "died"
            return Daemon(plan: plan, pid: state == "running" ? process?.pid : nil, state: state)
        }
        status = try? playground.controllers.call(
            API.Status(), deadline: Deadline(seconds: timeout))
    }

    /// The daemons that should run but do not.
    private var missing: [Daemon] {
        daemons.filter { $0.state != "running" && !removedNodes.contains($0.plan.name) }
    }

    var isHealthy: Bool {
        missing.isEmpty && status?.knownVerdict == .healthy
    }

    var isStopped: Bool { daemons.allSatisfy { $0.state == "stopped" } }

    /// Summarizes the cluster's health and the daemons that do not run, in one line.
    func verdictLine(_ palette: Palette) -> String {
        if isStopped { return "stopped: no daemon runs" }
        let missing = missing.map { "\($0.plan.name) \($0.state)" }
        guard let status else {
            let reasons = missing + ["no controller answers"]
            return palette.state("unavailable") + ": " + reasons.joined(separator: "; ")
        }
        let verdict = StatusReport(status.body).verdictLine(palette)
        return missing.isEmpty ? verdict : verdict + "; " + missing.joined(separator: "; ")
    }

    func lines(_ palette: Palette) -> [String] {
        let columns: [TextTable.Column] = [
            "DAEMON", .number("PID"), "STATE", "SERVES", "ADMIN", "LOG",
        ]
        let table = palette.table(daemons, columns) { daemon in
            [
                daemon.plan.name, daemon.pid.map(String.init) ?? "-",
                palette.state(daemon.state), daemon.plan.address, daemon.plan.admin,
                daemon.plan.log,
            ]
        }
        return [verdictLine(palette), ""] + table
    }

    var json: JSONValue {
        let list = daemons.map { daemon -> JSONValue in
            [
                "name": .string(daemon.plan.name), "kind": .string(daemon.plan.kind.rawValue),
                "pid": daemon.pid.map { .count($0) } ?? .null,
                "state": .string(daemon.state), "serves": .string(daemon.plan.address),
                "admin": .string(daemon.plan.admin), "log": .string(daemon.plan.log),
            ]
        }
        return [
            "daemons": .array(list), "healthy": .bool(isHealthy), "cluster": status?.json ?? .null,
        ]
    }
}
