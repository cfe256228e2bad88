// Starting an operation, or showing its plan instead, and waiting for its end.

import OperatorClient

extension Command {
    static let waitFlags: [Flag] = [
        .toggle("wait", "wait until the operation finishes (default on a terminal)"),
        .toggle("no-wait", "return once the operation has started (default in scripts)"),
    ]
    static let dryRunFlag = Flag.toggle(
        "dry-run", "only show the plan; with -o json, save it for kvctl ops apply")
    /// Of commands that have a plan.
    static let planFlags: [Flag] = [dryRunFlag] + waitFlags

    /// Starts an operation or, with `--dry-run`, shows its plan.
    static func startOrPlan<Request: PlannableRequest>(_ request: Request, _ invocation: Invocation)
        throws(Failure) -> ExitCode
    where Request.Response == StartedView, Request.Plan == PlanDocument {
        guard invocation.has("dry-run") else { return try start(request, invocation) }
        guard !invocation.has("wait") else {
            throw invocation.usage("--dry-run and --wait are mutually exclusive")
        }
        print(try Cluster(invocation).plan(request), invocation, PlanReport.lines)
        return .ok
    }

    /// Starts an operation, and waits for it to finish if the flags ask for that.
    ///
    /// - Parameter wanted: the step in which an operation that went well ends; nil: `done` for one
    ///   that is asked for by this request, `cancelled` for one that is under way.
    /// - Parameter waitsUnlessTold: waits without `--wait` even if the output is not a terminal.
    static func start<Request: APIRequest>(
        _ request: Request, _ invocation: Invocation,
        wanted: String? = "done", waitsUnlessTold: Bool = Terminal.outputIsTTY
    ) throws(Failure) -> ExitCode where Request.Response == StartedView {
        if invocation.has("wait"), invocation.has("no-wait") {
            throw invocation.usage("--wait and --no-wait are mutually exclusive")
        }
        guard !invocation.has("dry-run") else {
            throw invocation.usage("this command does not support --dry-run")
        }
        let cluster = try Cluster(invocation)
        let operation = try cluster.callOutlastingElection(request).started
        let waits =
            invocation.has("wait") || (waitsUnlessTold && !invocation.has("no-wait"))
        guard waits, let operation, operation.step != "proposed" else {
            return finish(operation, invocation, succeeds: true)
        }
        let end = try OperationWatch(cluster, operation.id).run()
        let isCancelled = operation.cancelled
        let goal = wanted ?? (isCancelled ? "cancelled" : "done")
        return finish(end, invocation, succeeds: end.step == goal)
    }

    /// Prints an operation.
    static func finish(
        _ operation: APIReply<OperationView>?, _ invocation: Invocation, succeeds: Bool
    ) -> ExitCode {
        print(operation?.json ?? .null, invocation) { _, palette in
            operation.map { OperationReport.details($0.body, palette) } ?? []
        }
        guard !succeeds else { return .ok }
        return operation?.body.hasFoundDefects == true ? .unhealthy : .failure
    }

    /// A positive number as an argument of a request.
    static func number(
        _ text: String, _ what: String, _ invocation: Invocation
    ) throws(Failure) -> UInt32 {
        guard let number = UInt32(text), number > 0 else {
            throw invocation.usage(
                "\(what) must be a number\(UInt32(text) == 0 ? " greater than 0" : ""), not '\(text)'"
            )
        }
        return number
    }
}
