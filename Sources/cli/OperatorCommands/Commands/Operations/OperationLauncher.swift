// Starting an operation, or showing its plan instead, and waiting for its end.

import OperatorClient

/// Starts the operation of a command, and waits for it or shows its plan, as the flags ask.
struct OperationLauncher {
    static let waitFlags: [Flag] = [
        .toggle("wait", "wait until the operation finishes (default on a terminal)"),
        .toggle("no-wait", "return once the operation has started (default in scripts)"),
    ]
    static let dryRunFlag = Flag.toggle(
        "dry-run", "only show the plan; with -o json, save it for kvctl ops apply")
    /// The flags of commands that can show a plan instead of starting their operation: `--dry-run`, `--wait` and
    /// `--no-wait`.
    static let planFlags: [Flag] = [dryRunFlag] + waitFlags

    private let invocation: Invocation

    init(_ invocation: Invocation) { self.invocation = invocation }

    /// Starts an operation or, with `--dry-run`, shows its plan.
    func startOrPlan<Request: PlannableRequest>(_ request: Request)
        throws(Failure) -> ExitCode
    where Request.Response == StartedView, Request.Plan == PlanDocument {
        guard invocation.has("dry-run") else { return try start(request) }
        try invocation.require(
            !invocation.has("wait"), "--dry-run and --wait are mutually exclusive")
        return invocation.output.print(try Cluster(invocation).plan(request), PlanReport.lines)
    }

    /// Starts an operation, and waits for it to finish if the flags ask for that.
    ///
    /// - Parameter wanted: The final step that counts as success. Nil selects `cancelled` if the
    ///   request has cancelled an operation, and `done` otherwise.
    /// - Parameter waitsByDefault: Whether to wait without `--wait`.
    func start<Request: APIRequest>(
        _ request: Request,
        wanted: OperationView.Step? = .done, waitsByDefault: Bool = Terminal.outputIsTTY
    ) throws(Failure) -> ExitCode where Request.Response == StartedView {
        if invocation.has("no-wait") {
            try invocation.reject(["wait"], "and --no-wait are mutually exclusive")
        }
        try invocation.require(
            !invocation.has("dry-run"), "this command does not support --dry-run")
        let cluster = try Cluster(invocation)
        let operation = try cluster.callOutlastingElection(request).started
        let waits =
            invocation.has("wait") || (waitsByDefault && !invocation.has("no-wait"))
        guard waits, let operation, operation.knownStep != .proposed else {
            return report(operation)
        }
        let end = try OperationWatch(cluster, operation.id).run()
        let goal = wanted ?? (operation.cancelled ? .cancelled : .done)
        return report(end: end, goal: goal)
    }

    /// Prints an operation that has ended. The exit code is `.unhealthy` if it found defects in the data or could not
    /// compare all replicas, and otherwise tells whether it reached `goal`.
    func report(end: APIReply<OperationView>, goal: OperationView.Step) -> ExitCode {
        _ = report(end)
        if end.body.hasFoundDefects || end.body.hasSkippedReplicas { return .unhealthy }
        return end.knownStep == goal ? .ok : .failure
    }

    /// Prints `operation` in whichever state it is, and returns `.ok`.
    func report(_ operation: APIReply<OperationView>?) -> ExitCode {
        invocation.output.print(operation?.json ?? .null) { palette in
            operation.map { OperationReport.details($0.body, palette) } ?? []
        }
        return .ok
    }
}
