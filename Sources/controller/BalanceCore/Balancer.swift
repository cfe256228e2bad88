// Keeps the planner's layout and goals current. For the cost goal, it also runs rounds and checks what they achieve.

import KVBase

public struct Balancer: Sendable {
    private static let sampleInterval = Nanoseconds.milliseconds(900)

    private var estimates = LoadEstimates()
    private var detector = ChangeDetector()
    private var watch = ShardWatch()
    private var triggers = Triggers()
    private var running = RunningMoves()
    private var refusals = RefusedSteps()
    private var budget = CopyBudget()
    private var backoff = Backoff()
    private var round: Round?
    private var groupRate = GroupRateGoal()
    private var disks = SpaceMonitor()
    /// The model of the nodes and groups with their smoothed loads, as of the last `observe`.
    private var layout = Layout()
    private var nextCheckID: UInt64
    private var nextSample = Instant.origin
    private var searches = SearchPacer()
    private var diagnoses = SearchPacer()

    /// The nodes that stay overloaded, busiest first.
    public private(set) var overloads: [Overload] = []

    /// The smoothed load of each node, in order of ID.
    public var nodeLoads: [NodeLoad] { layout.nodes.indices.map(layout.load) }
    /// The load of the busiest node in thousandths of the mean. It is 1,000 in an idle cluster.
    public var imbalance: Int { layout.imbalance(of: layout.eligible) }
    public var space: SpaceMap { disks.map }
    public var changes: ChangeHistory { detector.history }
    /// The bytes counted against the hourly copy budget: the bytes copied in the last hour, plus the bytes that
    /// unfinished steps will copy.
    public var budgetUsed: Int { running.steps.reduce(budget.used) { $0 + $1.copiedBytes } }
    /// Whether a balancing round (move load, measure, correct) is in progress. It can continue after its result is
    /// reported.
    public var isRoundOpen: Bool { round != nil }
    /// Whether a balancing round is in its acting phase, in which it starts steps and waits for them to finish.
    public var isActive: Bool { round?.phase == .acting }
    public var isTakingSteps: Bool { isActive && !layout.policy.hasPausedStep }
    /// The groups that have been above `split.rate` for `split.sustain`. It is empty unless `split.rate` is set.
    public var hotGroups: [HotGroup] { groupRate.hotGroups(in: layout) }
    /// The groups whose request rate is currently above `split.rate`, including groups that have not stayed above it
    /// for `split.sustain` yet.
    public var groupsAboveRate: [GroupID] { groupRate.groupsAboveLimit }

    /// Creates a balancer. Each round's predicted outcome gets an ID, counting up from `firstCheckID`, which must
    /// exceed the IDs that earlier controllers used. The wall clock in milliseconds satisfies this.
    public init(firstCheckID: UInt64) { nextCheckID = firstCheckID }

    /// Charges the hourly copy budget with `bytes` that were copied under an earlier controller, by a copy that ended
    /// `age` ago.
    public mutating func charge(_ bytes: Int, age: Nanoseconds, now: Instant) {
        budget.charge(bytes, age: age, now: now)
    }

    /// Updates the load estimates and the running steps. Call this once a second, and also when a
    /// step has ended, so that the next starts without a pause.
    public mutating func observe(_ snapshot: LoadSnapshot, shards: any ShardSource, now: Instant) {
        collectOutcomes(snapshot, shards, now: now)
        estimate(snapshot, shards, now: now)
    }

    /// Updates the estimates of disk space. Call this every few seconds.
    public mutating func observe(_ report: SpaceReport, now: Instant) {
        disks.observe(report, now: now)
    }

    /// Advances load balancing by CPU cost, and returns the steps to start and the results of finished rounds. Call it
    /// after `observe`, with the same arguments.
    public mutating func advance(
        _ snapshot: LoadSnapshot, shards: any ShardSource, now: Instant
    ) -> BalanceOutput {
        var output = BalanceOutput()
        measure(snapshot, shards, now: now, into: &output)
        startRound(snapshot, shards, now: now, into: &output)
        act(snapshot, shards, now: now, into: &output)
        diagnose(snapshot, shards, now: now)
        return output
    }

    /// Records that the step could not be started. The balancer plans without it for a while.
    public mutating func refused(_ step: BalanceStep, reason: String, now: Instant) {
        running.cancel(step)
        refusals.add(step, reason: reason, now: now)
    }

    /// Records why a group whose request rate exceeds `split.rate` could not be relieved.
    public mutating func recordHotGroup(_ impasse: Impasse) { groupRate.record(impasse) }

    /// Records that an operation has split a shard of the group, or moved one out of it.
    public mutating func recordChangedShards(in group: GroupID, now: Instant) {
        groupRate.recordChangedShards(in: group, now: now)
    }

    public func load(of group: GroupID) -> Load { estimates[group].load }

    /// Whether the node is above its share of the load and short of CPU, so that data may be copied to relieve it.
    public func mayCopy(for node: NodeID) -> Bool { triggers.mayCopy(for: node) }

    // MARK: Planners

    /// A planner that uses the smoothed loads.
    public var planner: Planner { planner(over: layout, groupRate) }

    /// Returns a planner for an operator's request. It uses the loads as last reported, because
    /// moving averages would lag behind the request's earlier steps.
    public func planner(onRequest snapshot: LoadSnapshot) -> Planner {
        var reported = LoadEstimates()
        reported.observe(snapshot.nodes)
        reported.observe(snapshot.groups, except: [], now: nextSample)
        return planner(over: Layout(snapshot, reported), GroupRateGoal())
    }

    private func planner(over layout: Layout, _ groupRate: GroupRateGoal) -> Planner {
        let cost = CostGoal(
            now: nextSample, isRoundOpen: round?.isStalled(now: nextSample) == false,
            isTakingSteps: isTakingSteps, reserved: running.steps.flatMap(\.groups),
            overloaded: overloads.map(\.node.id))
        var layout = layout
        layout.space = space
        return Planner(
            layout,
            goals: [
                SpaceGoal(), groupRate, cost, ReplicaCountGoal(), NodeBytesGoal(),
                GroupBytesGoal(), LeaderCountGoal(),
            ])
    }

    // MARK: Observing

    private mutating func collectOutcomes(
        _ snapshot: LoadSnapshot, _ shards: any ShardSource, now: Instant
    ) {
        budget.expire(now: now)
        refusals.expire(now: now)
        for handover in running.collectHandovers(snapshot, shards) {
            detector.record(handover, of: estimates[handover.source].load, now: now)
            estimates.move(handover.load, from: handover.source, to: handover.receiver, now: now)
            round?.record(handover, now: now)
        }
        for outcome in running.collect(snapshot, shards, now: now) {
            budget.charge(outcome.bytes, now: now)
            round?.record(outcome, now: now)
            if !outcome.succeeded {
                refusals.add(
                    outcome.step, reason: "the last rebalancing step did not complete", now: now)
            }
        }
    }

    private mutating func estimate(
        _ snapshot: LoadSnapshot, _ shards: any ShardSource, now: Instant
    ) {
        let isSampleDue = now >= nextSample
        if isSampleDue {
            estimates.observe(snapshot.nodes)
            estimates.observe(
                snapshot.groups, except: running.exchanging(in: snapshot, now: now), now: now)
        }
        layout = Layout(snapshot, estimates, floor: round?.floor ?? 0)
        triggers.observe(layout, snapshot.policy, now: now)
        round?.observe(layout, now: now)
        guard isSampleDue else { return }
        nextSample = now + Self.sampleInterval
        detector.observe(layout, now: now)
        round?.observe(detector.history)
        groupRate.observe(layout, now: now)
        let isCopying = (round?.urgency ?? .light) != .light
        let watched = layout.nodes(above: Thresholds.start, errors: 0)
            .filter { isCopying || triggers.mayCopy(for: layout.id($0)) }
        watch.observe(layout.busyGroups(ledBy: watched), in: shards, now: now)
    }

    private func situation(
        _ layout: Layout, _ policy: BalancePolicy, _ shards: any ShardSource, now: Instant
    ) -> Situation {
        var layout = planner(over: layout, groupRate).layout(for: .cost)
        var catalog = ShardCatalog(shards, watch: watch, now: now)
        layout.anticipate(running.steps)
        refusals.restrict(&layout, &catalog)
        if isActive { round?.restrict(&layout, &catalog, now: now) }
        return Situation(
            layout: layout, catalog: catalog, policy: policy, bytesLeft: policy.budget - budgetUsed)
    }

    // MARK: Rounds

    private mutating func startRound(
        _ snapshot: LoadSnapshot, _ shards: any ShardSource, now: Instant,
        into output: inout BalanceOutput
    ) {
        let policy = snapshot.policy
        let cases = [Urgency.busy, .moderate, .light].map { ($0, due($0, policy, now: now)) }
            .filter { !$0.1.isEmpty }
        guard searches.isDue(cases: cases.count, layout, policy, changes, now: now) else { return }
        let mayPropose = policy.relief == .propose || policy.rebalance == .propose
        for mode in mayPropose ? [BalancePolicy.Mode.auto, .propose] : [.auto] {
            for (urgency, nodes) in cases {
                let (start, floor) = startingLayout(urgency, for: nodes, policy, now: now)
                let situation = situation(start, policy, shards, now: now)
                let forecast = situation.forecast(urgency, modes: [mode])
                guard
                    due(urgency, bytes: forecast.bytes, policy, now: now).contains(
                        where: forecast.relieves),
                    let first = situation.nextMoves(urgency, modes: [mode]).moves.first
                else { continue }
                defer { nextCheckID += 1 }
                if mode == .propose {
                    let check = forecast.check(id: nextCheckID)
                    output.steps = [
                        BalanceStep(
                            first.executable[0], relieving: first.node, urgency: urgency,
                            check: check)
                    ]
                    return
                }
                if let round {
                    endRound(
                        round.prediction.abandoned(in: layout), now: now, into: &output)
                }
                round = Round(
                    forecast, urgency: urgency, floor: floor, id: nextCheckID, estimates, now: now)
                layout.aim(atLeast: floor)
                searches = SearchPacer()
                return
            }
        }
    }

    /// Returns the layout indices of the nodes for which a round of this urgency, copying `bytes`, may start now.
    private func due(_ urgency: Urgency, bytes: Int = 0, _ policy: BalancePolicy, now: Instant)
        -> [Int]
    {
        triggers.due(urgency, bytes: bytes, layout, policy, now: now).filter {
            backoff.end(for: layout.load(of: $0), urgency, changes, now: now) == nil
                && round?.yields(to: urgency, for: layout.id($0), layout, changes, now: now)
                    != false
        }
    }

    /// Returns the layout from which a round that relieves `nodes` starts, and `floor`, the load level below which the
    /// round need not reduce their load. The floor limits copying to what the nodes' shortage of CPU justifies.
    private func startingLayout(
        _ urgency: Urgency, for nodes: [Int], _ policy: BalancePolicy, now: Instant
    )
        -> (layout: Layout, floor: Int)
    {
        var start = layout
        let floor =
            urgency == .light
            ? 0 : nodes.map { Triggers.floor(for: $0, in: layout, policy) }.min() ?? 0
        start.aim(atLeast: floor)
        guard urgency != .light else { return (start, floor) }
        let spared = start.nodes(above: 1_000, errors: 0).filter {
            Triggers.isAmple(start.nodes[$0], policy) && !nodes.contains($0)
                || backoff.end(for: start.load(of: $0), urgency, changes, now: now) != nil
        }
        start.spare(Set(spared.map(start.id)))
        return (start, floor)
    }

    private mutating func endRound(
        _ result: RoundResult, now: Instant, into output: inout BalanceOutput
    ) {
        if let round { backoff.record(result, of: round, changes, now: now) }
        if round?.isConfirmed != true { output.results.append(result) }
        round = nil
        layout.aim(atLeast: 0)
    }

    private mutating func act(
        _ snapshot: LoadSnapshot, _ shards: any ShardSource, now: Instant,
        into output: inout BalanceOutput
    ) {
        guard var round, round.phase == .acting else { return running.dropWaiting() }
        var isWaiting = false
        if round.mayAct(in: layout) {
            var planned = round.ledgerLayout(snapshot, now: now) ?? layout
            planned.spare(round.spared)
            let next = situation(planned, snapshot.policy, shards, now: now).nextMoves(
                round.urgency)
            isWaiting = next.isWaiting
            for move in next.moves {
                running.add(move)
                round.record(move, now: now)
            }
        }
        output.steps += running.start(snapshot, shards, now: now) { planned, node in
            let step = BalanceStep(
                planned, relieving: node, urgency: round.urgency, check: round.prediction.check)
            // The operator may have changed a mode in the middle of a move.
            return (step.isRelief ? snapshot.policy.relief : snapshot.policy.rebalance) == .auto
                ? step : nil
        }
        // A hanging step of an earlier round must not delay this round's verdict.
        if !running.hasSteps(of: round.prediction.check) {
            round.idle(isWaiting: isWaiting, now: now)
        }
        self.round = round
    }

    private mutating func measure(
        _ snapshot: LoadSnapshot, _ shards: any ShardSource, now: Instant,
        into output: inout BalanceOutput
    ) {
        guard let round else { return }
        // End a round whose prediction is outdated, unless it still acts for nodes in need and the load changed only
        // after its payoff time.
        if round.prediction.isOutdated(by: changes),
            round.phase != .acting || round.prediction.wasOutrun
                || !round.prediction.affected.contains(where: triggers.mayCopy)
        {
            return endRound(
                round.prediction.abandoned(in: layout), now: now, into: &output)
        }
        if round.phase == .settling, round.hasSettled(now: now) {
            estimates.restart(snapshot.groups)
            self.round?.enter(.measuring, now: now)
        }
        guard round.phase == .measuring, round.isMeasured(layout, now: now) else {
            let history = changes
            if let result = self.round?.confirm(in: layout, history, now: now) {
                output.results.append(result)
            }
            return
        }
        var situation = situation(layout, snapshot.policy, shards, now: now)
        situation.layout.spare(round.spared)
        if round.deservesAnotherPass(layout) {
            let next = situation.nextMoves(round.urgency)
            if next.moves.isEmpty, next.isWaiting, round.mayAwaitReports(now: now) { return }
            if !next.moves.isEmpty {
                self.round?.beginPass(situation.forecast(round.urgency), estimates, now: now)
                return
            }
        }
        let result = round.prediction.verdict(in: layout, changes, best: situation.leastImbalance)
        endRound(result, now: now, into: &output)
    }

    // MARK: Overloads

    private mutating func diagnose(
        _ snapshot: LoadSnapshot, _ shards: any ShardSource, now: Instant
    ) {
        let nodes = layout.eligible.filter {
            triggers.overloadedSince(layout.id($0), now: now) != nil
        }
        .sorted { (layout.level($1), $0) < (layout.level($0), $1) }
        // Skip the nodes that the round affects, because its own steps would be mistaken for obstacles.
        let others = nodes.filter { round?.prediction.affected.contains(layout.id($0)) != true }
        var obstacles = others.map { node in
            overloads.first { $0.node.id == layout.id(node) && $0.obstacle != .inProgress }?
                .obstacle
        }
        if diagnoses.isDue(cases: others.count, layout, snapshot.policy, changes, now: now) {
            obstacles = situation(layout, snapshot.policy, shards, now: now)
                .obstacles(on: others) { backoff.end(for: $0, .busy, changes, now: now) }
        }
        overloads = nodes.compactMap { node in
            let load = layout.load(of: node)
            let found = others.firstIndex(of: node).flatMap { obstacles[$0] }
            guard
                let obstacle = refusals.obstacle(on: load.id) ?? found
                    ?? round.map({ _ in .inProgress }),
                let since = triggers.overloadedSince(load.id, now: now)
            else { return nil }
            return Overload(
                node: load, utilization: layout.nodes[node].utilization, since: since,
                obstacle: obstacle)
        }
    }
}
