import AdminAPI
import DeployCore
import Deployment

/// Carries out `kvctl cluster upgrade --offline`. Except in a dry run, the caller holds the fleet's lock.
struct OfflineUpgradeCommand {
    let invocation: Invocation
    let topology: Topology
    let fleet: Fleet

    func run(_ source: Topology.PackageSource, limits: RolloutRequest) throws(Failure) -> ExitCode {
        var survey = LifecycleSurvey(topology, fleet)
        let change = try deploying(
            PackageChange(upgradeTo: source, hosts: survey.hosts, commands: topology.commands))
        let build = change.build
        var plan = try deploying(survey.planOfflineUpgrade(to: build))
        guard !plan.steps.isEmpty else {
            return invocation.output.print(
                document("unchanged", plan, build),
                line: "nothing to do: \(topology.name) already runs \(build)")
        }
        guard !invocation.has("dry-run") else {
            return invocation.output.print(document("planned", plan, build)) {
                lines(plan, build, $0)
            }
        }
        for line in lines(plan, build, Palette(invocation)) + [""] { Terminal.say(line) }
        try invocation.confirmation.require(
            "\(topology.name) will be down during the upgrade, which cannot be rolled back",
            word: "upgrade")
        let installs = topology.hosts(lacking: build, among: survey.hosts)
        try deploying(
            change.stage(
                on: installs, for: topology.rolloutTargets, isOffline: true, topology, fleet))

        // The prompt and the upload can take any time, and the lock stops only other deployment commands.
        survey = LifecycleSurvey(topology, fleet)
        guard try deploying(survey.planOfflineUpgrade(to: build)).steps == plan.steps else {
            throw Failure(
                .refused,
                "the hosts or the cluster have changed since the plan was shown; run the command again"
            )
        }
        var request = limits
        request.goal = change.goal
        var executor = LifecycleExecutor(survey, request, deleteFromBucket: nil)
        do throws(DeployError) {
            defer { plan.warnings += executor.warnings }
            try executor.run(plan)
            try PackageChange.releaseHold(survey.hosts, fleet, survey.calls)
        } catch {
            Terminal.say("kvctl: the upgrade is incomplete: \(error)")
            Terminal.say("to continue: fix the cause and run the command again")
            if invocation.wantsJSON {
                Terminal.data(document("stopped", plan, build, error).encoded(pretty: true))
            }
            return Failure(error).code
        }
        return invocation.output.print(document("completed", plan, build)) { _ in
            warnings(plan) + ["\(topology.name) runs \(build)"]
                + invocation.packageReminder(topology, after: build)
        }
    }

    private func warnings(_ plan: LifecyclePlan) -> [String] {
        plan.warnings.map { "warning: \($0)" }
    }

    private func lines(_ plan: LifecyclePlan, _ build: PackageBuild, _ palette: Palette) -> [String]
    {
        [palette.strong("plan: offline upgrade of \(topology.name) to \(build)")] + plan.lines
            + warnings(plan)
    }

    private func document(
        _ outcome: String, _ plan: LifecyclePlan, _ build: PackageBuild, _ error: DeployError? = nil
    ) -> JSONValue {
        .object([
            "outcome": .text(outcome), "version": .text(build.version), "steps": plan.json,
            "warnings": .texts(plan.warnings), "error": .text(error?.description),
        ])
    }
}
