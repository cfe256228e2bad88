import AdminAPI
import DeployCore
import KVBase
import Quantities

/// Prints the plan and the outcome of `cluster stop`, `start` or `destroy`.
struct LifecycleReport {
    let verb: LifecycleCommand.Verb
    let invocation: Invocation
    let topology: Topology
    let hosts: [String]
    private(set) var plan: LifecyclePlan

    mutating func add(warnings: [String], kept: [String]) {
        plan.warnings += warnings
        plan.kept += kept
    }

    func printPlan() {
        invocation.output.print(document(plan.steps.isEmpty ? "unchanged" : "planned")) { palette in
            plan.steps.isEmpty ? warnings + ["nothing to do"] + kept : planLines(palette) + kept
        }
    }

    func announce() { for line in planLines(Palette(invocation)) + [""] { Terminal.say(line) } }

    func printCompletion(maintenance: Nanoseconds) {
        var lines = warnings
        switch verb {
        case .stop:
            lines.append("stopped \(subject)")
            if plan.descriptions.contains(where: { $0.action == "maintenance" }) {
                let time = Quantity.duration(seconds: Double(maintenance.count) / 1e9)
                lines.append(
                    "repair waits \(time) for the nodes; repeat the command with --for to change that"
                )
            }
            lines.append("to start again: \(command("start", hosts: hosts))")
        case .start:
            lines.append(
                plan.steps.last == .awaitHealth
                    ? "\(topology.name) is healthy" : "started \(subject)")
        case .destroy:
            lines += ["\(hosts.isEmpty ? "destroyed" : "cleaned") \(subject)"] + kept + wayBack
        }
        invocation.output.print(document("completed")) { _ in lines }
    }

    func print(_ error: DeployError) {
        Terminal.say("kvctl: the \(verb) is incomplete: \(error)")
        Terminal.say("to continue: fix the cause and run the command again")
        if verb == .stop { Terminal.say("to undo it: \(command("start", hosts: hosts))") }
        if plan.steps.contains(.resumeRepair) {
            Terminal.say("repair may be off until then; see kvctl config list")
        }
        if invocation.wantsJSON { Terminal.data(document("failed", error).encoded(pretty: true)) }
    }

    private var subject: String { hosts.isEmpty ? topology.name : hosts.joined(separator: ", ") }
    private var warnings: [String] { plan.warnings.map { "warning: \($0)" } }
    private var kept: [String] { plan.kept.isEmpty ? [] : ["kept:"] + plan.kept.map { "  " + $0 } }

    private var wayBack: [String] {
        let apply = command("apply")
        guard invocation.has("delete-data") else {
            return hosts.isEmpty
                ? ["to bring it back with its data: \(apply)"]
                : ["a host can join again only without its data; to delete that, add --delete-data"]
        }
        guard hosts.isEmpty else {
            return ["to use a host again, add it to the file and run: \(apply)"]
        }
        // The destination of a restored cluster's file may still hold the backup that it came from.
        let isEmptied =
            invocation.has("delete-backups")
            && plan.deletedBackup.map { $0 == topology.backup?.destination } != false
        guard !topology.backupCommands.isEmpty, !isEmptied else {
            return ["to install an empty cluster: \(apply)"]
        }
        return [
            "to restore it from the backup, see Runbooks/lose-a-site.md",
            "to install an empty cluster, choose another backup destination and run: \(apply)",
        ]
    }

    private func command(_ verb: String, hosts: [String] = []) -> String {
        topology.commands.line(
            verb, flags: hosts.isEmpty ? [] : ["--host", hosts.joined(separator: ",")])
    }

    private func planLines(_ palette: Palette) -> [String] {
        [palette.strong("plan: \(verb) \(subject)")] + plan.lines + warnings
    }

    private func document(_ outcome: String, _ error: DeployError? = nil) -> JSONValue {
        .object([
            "name": .text(topology.name), "outcome": .text(outcome),
            "steps": plan.json,
            "warnings": .texts(plan.warnings), "kept": .texts(plan.kept),
            "unreachable": .texts(plan.unreachable), "error": .text(error?.description),
        ])
    }
}

extension LifecyclePlan {
    fileprivate var descriptions: [LifecycleStep.Description] { steps.flatMap(\.descriptions) }

    /// The steps as the lines of a printed plan.
    var lines: [String] { descriptions.map { "  \($0.host ?? "cluster"): \($0.text)" } }

    /// The steps as a JSON array.
    var json: JSONValue {
        .array(
            descriptions.map {
                .object([
                    "action": .text($0.action), "host": .text($0.host), "message": .text($0.text),
                ])
            })
    }
}
