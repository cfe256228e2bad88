import KVBase

/// Starts the operation of a saved plan or of a proposal.
enum ApplyPlanCommand {
    static let command = Command(
        path: ["ops", "apply"], summary: "carry out a saved plan or a proposed operation",
        details: """
            PLAN is a file written by --dry-run -o json, or - for standard input. It is refused
            if the shards or groups that it involves have changed since.
            ID is an operation that a rule proposed; see kvctl ops list.
            """,
        positionals: [Positional(name: "PLAN|-|ID")],
        flags: [.toggle("dry-run", "show a proposal's plan without starting it")]
            + OperationLauncher.waitFlags,
        examples: [
            "ops apply plan.json --dir /tmp/rk",
            "split stocks --dry-run -o json --dir /tmp/rk | kvctl ops apply - --dir /tmp/rk",
            "ops apply 12 --dry-run --dir /tmp/rk", "ops apply 12 --wait --dir /tmp/rk",
        ],
        run: apply)

    private static func apply(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let source = invocation.positionals[0]
        guard UInt32(source) == nil else {
            let id = try invocation.id(source, "ID")
            return try OperationLauncher(invocation).startOrPlan(API.ApplyProposal(operation: id))
        }
        try invocation.require(
            !invocation.has("dry-run"),
            "--dry-run cannot be used with a plan file, which is already the result of "
                + "a dry run; omit the flag to apply the plan")
        let plan = try PlanFile.read(source)
        return try OperationLauncher(invocation).start(API.ApplyPlan(plan: plan))
    }
}

/// Reads the output of `--dry-run -o json`.
private enum PlanFile {
    /// The size limit of a plan file. A plan includes shard boundaries, so it may be as large as a request.
    private static let bytesMax = Limits.frameBytesMax

    /// Reads the plan in the file `path`, or from standard input for `-`.
    static func read(_ path: String) throws(Failure) -> JSONValue {
        let name = path == "-" ? "standard input" : path
        let bytes = try Terminal.readText(
            path, bytesMax: bytesMax,
            tooLong: Failure(.usage, "\(name) is over \(bytesMax >> 20) MiB: too large for a plan"))
        guard let plan = JSONValue(parsing: bytes), case .object = plan,
            let version = plan["plan"].int
        else {
            let advice =
                path.hasSuffix(".yaml") || path.hasSuffix(".yml")
                ? "to apply a topology file: " + Shell.kvctl("cluster apply", path)
                : "create one with: kvctl COMMAND --dry-run -o json"
            throw Failure(.usage, "\(name) is not a plan; \(advice)")
        }
        guard version == PlanDocument.version else {
            throw Failure(
                .refused,
                "\(name) holds a plan of version \(version); this kvctl supports version "
                    + "\(PlanDocument.version): make a new plan")
        }
        return plan
    }
}
