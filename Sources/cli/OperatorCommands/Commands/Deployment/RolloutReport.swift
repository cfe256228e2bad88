// Prints the plan and the outcome of a rollout.

import AdminAPI
import DeployCore
import Deployment
import KVBase
import Quantities

struct RolloutReport {
    let verb: RolloutCommand.Verb
    let invocation: Invocation
    let topology: Topology
    let plan: RolloutPlan
    let hosts: [String: HostFacts]

    func printPlan() {
        invocation.output.print(document(plan.stages.isEmpty ? "unchanged" : "planned")) {
            palette in
            plan.stages.isEmpty ? warnings + [unchanged] : planLines(palette)
        }
    }

    func announce() { for line in planLines(Palette(invocation)) + [""] { Terminal.say(line) } }

    /// Prints the result of a rollout. `format` is the summary of `kvctl upgrade status`.
    func printCompletion(format: String?) {
        var lines = warnings + [unchanged]
        if hasChanges {
            let count = Quantity.of(plan.stages.flatMap { $0.batches.joined() }.count, "daemon")
            lines = [
                plan.request.build.map { "\(topology.name) runs \($0)" } ?? "restarted \(count)"
            ]
            if verb == .reboot {
                lines = [
                    "rebooted \(Quantity.of(plan.stages.flatMap { $0.reboots.joined() }.count, "host"))"
                ]
            }
            if let format { lines += [format, "to roll back: \(rollbackCommand)"] }
        }
        if let build = plan.request.build {
            lines += invocation.packageReminder(topology, after: build)
        }
        invocation.output.print(document(hasChanges ? "completed" : "unchanged")) {
            _ in lines
        }
    }

    func print(_ stop: RolloutStop) {
        Terminal.say("kvctl: the \(verb) stopped: \(stop.error)")
        let override =
            switch stop.cause {
            case .health, .errors, .latency, .traffic: ", or add --watch 0 to accept the change"
            case .quorum: ", or add --allow-downtime"
            default: ""
            }
        Terminal.say("to continue: fix the cause and run the command again\(override)")
        if verb == .upgrade { Terminal.say("to roll back: \(rollbackCommand)") }
        if invocation.wantsJSON { Terminal.data(document("stopped", stop).encoded(pretty: true)) }
    }

    private var hasChanges: Bool { !plan.stages.isEmpty || plan.isResumed }
    private var warnings: [String] { plan.warnings.map { "warning: \($0)" } }

    private var unchanged: String {
        "nothing to do" + (plan.request.build.map { ": \(topology.name) already runs \($0)" } ?? "")
    }

    private var rollbackCommand: String { topology.commands.line("rollback") }

    private func planLines(_ palette: Palette) -> [String] {
        var title = "\(verb) of \(topology.name)"
        if let build = plan.request.build {
            let others = VersionChange.installed(hosts).filter { !$0.matches(build) }.map(
                \.description)
            title +=
                (others.isEmpty ? "" : " from " + others.joined(separator: ", ")) + " to \(build)"
        }
        if plan.isResumed, verb != .rollback { title += ", continuing an earlier run" }
        let columns: [TextTable.Column] = [.number("STAGE"), "HOSTS", "RESTARTS", "WATCH"]
        let table = palette.table(plan.stages.enumerated(), columns) { index, stage in
            let restarts = stage.batches.map { $0.map(\.name).joined(separator: " + ") }.joined(
                separator: ", ")
            return [
                "\(index + 1)", stage.hosts.joined(separator: ", "),
                restarts.isEmpty ? "-" : restarts,
                stage.isCanary ? "\(plan.request.watch.millisecondsRoundedUp / 1_000) s" : "-",
            ]
        }
        return [title] + table + warnings
    }

    private func document(_ outcome: String, _ stop: RolloutStop? = nil) -> JSONValue {
        let stages = plan.stages.map { stage in
            JSONValue.object([
                "hosts": .texts(stage.hosts), "daemons": .texts(stage.batches.joined().map(\.name)),
                "watched": .bool(stage.isCanary),
            ])
        }
        let reason = stop.map { stop in
            JSONValue.object([
                "cause": .text(stop.cause.rawValue), "host": .text(stop.error.host),
                "message": .text(stop.error.message),
            ])
        }
        return .object([
            "outcome": .text(outcome), "version": .text(plan.request.build?.version),
            "resumed": .bool(plan.isResumed),
            "stages": .array(stages), "warnings": .texts(plan.warnings), "stop": reason ?? .null,
            "rollback": .text(verb == .upgrade ? rollbackCommand : nil),
        ])
    }
}

extension Invocation {
    /// Returns a line for the operator if the topology file does not name `build`, which the hosts now run.
    func packageReminder(_ topology: Topology, after build: PackageBuild) -> [String] {
        guard (try? PackageSet(topology.packages))?.build.matches(build) != true else { return [] }
        return [
            "\(topologyPath) names other packages; update it before the next kvctl cluster apply"
        ]
    }
}
