/// Plans `kvctl cluster start`, which undoes what the hosts' `StopRecord`s list, and nothing else.
public struct StartPlanner {
    private let observed: ObservedCluster
    private let names: [String]
    /// The services of the selected hosts that `stop` has changed.
    private let recorded: [HostService]
    private let all: [HostService]
    private let omitsMembers: Bool

    private var commands: ClusterCommands { observed.topology.commands }

    /// Returns the steps that start the hosts `names`, or all hosts if the list is empty. `omitsMembers` means that the
    /// topology file lacks some of the cluster's hosts, so the plan does not wait for the cluster to become healthy.
    /// Throws `refused` if nothing would run on the hosts.
    public static func plan(
        hosts names: [String], _ observed: ObservedCluster, omitsMembers: Bool = false
    ) throws(DeployError) -> LifecyclePlan {
        let plan = StartPlanner(
            observed: observed, names: names,
            recorded: observed.services(on: names).filter { observed.record($0) != nil },
            all: observed.services(), omitsMembers: omitsMembers
        ).plan
        if plan.steps.isEmpty, plan.unreachable.isEmpty,
            !observed.services(on: names).contains(where: observed.isStarted)
        {
            throw DeployError(
                .refused,
                "nothing runs, but not because of cluster stop; \(observed.topology.commands.line("apply")) installs and "
                    + "starts the daemons")
        }
        return plan
    }

    private var plan: LifecyclePlan {
        var plan = LifecyclePlan(unreachable: observed.unreachable(among: names))
        plan.warnings = plan.unreachable.map { "\($0) is unreachable, and is not started" }
        plan.warnings += observed.services(on: names).filter { !willRun($0) }.map {
            "\($0.name) is down, but not because of cluster stop; see \(commands.line("restart")) and apply"
        }
        let wasPaused = RepairPause.previousValue(on: observed.hosts) != nil
        guard !recorded.isEmpty || wasPaused else { return plan }

        let hasControllers = observed.topology.isControllerQuorum(
            all.count { $0.role == .controller && willRun($0) })
        let pauses = hasControllers && needsPause
        let starting = changed(.stopped).filter { !observed.isActive($0) }
        plan.add(
            .enable, changed(.disabled).filter { !$0.service.isEnabled(on: observed.facts($0)) })
        plan.add(.start, starting.filter { $0.role == .controller })
        if pauses { plan.steps.append(.pauseRepair(recordOn: controllerHosts)) }
        for role in [DaemonRole.node, .router, nil] {
            plan.add(.start, starting.filter { $0.role == role })
        }
        guard hasControllers else {
            plan.warnings.append(
                "too few controllers will run; to finish, start the other hosts with \(commands.line("start"))"
            )
            return plan
        }
        rejoin(&plan, isPaused: pauses || wasPaused)
        return plan
    }

    private func rejoin(_ plan: inout LifecyclePlan, isPaused: Bool) {
        let daemons = changed(.stopped).compactMap(\.target)
        let nodes = daemons.filter { $0.role == .node }
        let absent = absentHosts
        if !daemons.isEmpty { plan.steps.append(.awaitConnection(daemons)) }
        // Without the absent hosts, some groups may have no leader to catch up with.
        if absent.isEmpty, !nodes.isEmpty { plan.steps.append(.awaitCatchUp(nodes)) }
        let inMaintenance = changed(.maintenance).compactMap(\.target)
        if !inMaintenance.isEmpty { plan.steps.append(.endMaintenance(inMaintenance)) }
        if isPaused, absent.isEmpty {
            plan.steps.append(.resumeRepair)
            plan.add(controllerHosts.map { .init(host: $0, key: RepairPause.stateKey, value: nil) })
        } else if isPaused {
            plan.warnings.append(
                "repair stays off until you start \(absent.joined(separator: ", ")); if a host is "
                    + "lost, remove it from the file, and run \(commands.line("start")) and then apply"
            )
        }
        plan.add(recorded.map { .init(host: $0.host, key: StopRecord.key($0.service), value: nil) })
        if absent.isEmpty, !omitsMembers, all.allSatisfy({ $0.daemon == nil || willRun($0) }) {
            plan.steps.append(.awaitHealth)
        }
    }

    private func changed(_ change: StopRecord.Change) -> [HostService] {
        recorded.filter { observed.record($0)?.changes.contains(change) == true }
    }

    private func willRun(_ item: HostService) -> Bool {
        observed.isStarted(item)
            || (names.isEmpty || names.contains(item.host))
                && observed.record(item)?.changes.contains(.stopped) == true
    }

    /// Whether repair must be paused during the start. Otherwise a controller could treat a node as lost that is not up
    /// yet and not in maintenance.
    private var needsPause: Bool {
        observed.cluster == nil
            || changed(.stopped).contains {
                $0.role == .node && !observed.isActive($0) && !observed.isInMaintenance($0)
                    && observed.record($0)?.changes.contains(.maintenance) != true
            }
    }

    /// The hosts that are unreachable, or that are stopped and not selected to start.
    private var absentHosts: [String] {
        let stopped = observed.topology.stoppedHosts(among: observed.hosts).filter {
            !names.isEmpty && !names.contains($0)
        }
        return (stopped + observed.unreachable()).sorted()
    }

    private var controllerHosts: [String] {
        observed.topology.controllerHosts.map(\.name).filter { observed.hosts[$0] != nil }
    }
}
