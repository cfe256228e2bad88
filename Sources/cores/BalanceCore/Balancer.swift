// Balances nodes by cost: smooths the reports, starts rounds, and checks what they achieve.

import KVBase

public struct Balancer: Sendable {
    private static let sampleInterval = Nanoseconds.milliseconds(900)

    private var estimates = LoadEstimates()
    private var watch = ShardWatch()
    private var triggers = Triggers()
    private var running = RunningMoves()
    private var refusals = RefusedSteps()
    private var budget = CopyBudget()
    private var backoff = Backoff()
    private var round: Round?
    /// As last evaluated.
    private var layout = Layout()
    private var nextCheckID: UInt64
    private var nextSample = Instant.origin
    private var searches = SearchPacer()
    private var diagnoses = SearchPacer()

    /// Busiest first.
    public private(set) var overloads: [Overload] = []

    /// In order of ids.
    public var nodeLoads: [NodeLoad] { layout.nodes.indices.map(layout.load) }
    /// Of the busiest node, in thousandths; 1,000 in an idle cluster.
    public var imbalance: Int { layout.imbalance(of: layout.eligible) }
    /// Bytes of the hourly budget that are in use.
    public var budgetUsed: Int { running.steps.reduce(budget.used) { $0 + $1.copiedBytes } }
    /// Whether a round has steps that have not finished.
    public var isActive: Bool { round?.phase == .acting }

    /// `firstCheckID` must exceed the ids of earlier controllers: the wall clock in milliseconds does.
    public init(firstCheckID: UInt64) { nextCheckID = firstCheckID }

    /// Counts a copy of an earlier controller, which ended `age` ago, towards the budget.
    public mutating func charge(_ bytes: Int, age: Nanoseconds, now: Instant) {
        budget.charge(bytes, age: age, now: now)
    }

    /// Call once a second, and also when a step has ended, so that the next starts without a pause.
    public mutating func evaluate(
        _ snapshot: LoadSnapshot, shards: any ShardSource, now: Instant
    ) -> BalanceOutput {
        var output = BalanceOutput()
        collectOutcomes(snapshot, shards, now: now)
        observe(snapshot, shards, now: now)
        measure(snapshot, shards, now: now, into: &output)
        startRound(snapshot, shards, now: now, into: &output)
        act(snapshot, shards, now: now, into: &output)
        diagnose(snapshot, shards, now: now)
        return output
    }

    /// The step could not be started. The balancer plans without it for a while.
    public mutating func refused(_ step: BalanceStep, reason: String, now: Instant) {
        running.cancel(step)
        refusals.add(step, reason: reason, now: now)
    }

    /// The steps of a round that an operator asks for, in order, regardless of modes, waiting times,
    /// backoff and budget. Equal `newGroup` destinations mean the same group.
    public func preview(
        _ snapshot: LoadSnapshot, shards: any ShardSource, now: Instant
    ) -> [BalanceStep] {
        let situation = situation(Layout(snapshot, estimates), snapshot.policy, shards, now: now)
        let uneven = situation.layout.nodes(above: Thresholds.start, errors: 2)
        let urgency: Urgency =
            uneven.contains { triggers.mayCopy(for: situation.layout.id($0)) } ? .moderate : .light
        let permits = urgency.permits(
            .script, snapshot.policy, modes: [.auto, .propose, .off], bytes: .max)
        let forecast = Forecast(situation.layout, situation.catalog, permits)
        return uneven.contains(where: forecast.relieves)
            ? forecast.script(checkID: nextCheckID) : []
    }

    /// The smoothed load of a group.
    public func load(of group: GroupID) -> Load { estimates[group].load }

    // MARK: Vetoes for rules that count leaders, replicas or bytes

    public func allowsTransfer(of group: GroupID, to node: NodeID) -> Bool {
        !isReserved(group) && veto.allowsTransfer(of: group, to: node)
    }

    public func allowsReplicaMove(of group: GroupID, from: NodeID, to: NodeID) -> Bool {
        !isReserved(group) && veto.allowsReplicaMove(of: group, from: from, to: to)
    }

    /// Also for merges, with `from == to` if nothing moves.
    public func allowsShardMove(of load: Load, from: GroupID, to: GroupID) -> Bool {
        !isReserved(from) && !isReserved(to) && veto.allowsShardMove(of: load, from: from, to: to)
    }

    private var veto: Veto {
        Veto(layout: layout, isRoundOpen: round?.isStalled(now: nextSample) == false)
    }

    private func isReserved(_ group: GroupID) -> Bool {
        running.steps.contains { $0.groups.contains(group) }
    }

    // MARK: Observing

    private mutating func collectOutcomes(
        _ snapshot: LoadSnapshot, _ shards: any ShardSource, now: Instant
    ) {
        budget.expire(now: now)
        refusals.expire(now: now)
        for handover in running.collectHandovers(snapshot, shards) {
            estimates.move(handover.load, from: handover.source, to: handover.receiver, now: now)
            round?.note(handover, now: now)
        }
        for outcome in running.collect(snapshot, shards, now: now) {
            budget.charge(outcome.bytes, now: now)
            round?.note(outcome, now: now)
            if !outcome.succeeded {
                refusals.add(
                    outcome.step, reason: "the last rebalancing step did not complete", now: now)
            }
        }
    }

    private mutating func observe(_ snapshot: LoadSnapshot, _ shards: any ShardSource, now: Instant)
    {
        let isSampleDue = now >= nextSample
        if isSampleDue {
            estimates.observe(
                snapshot.groups, except: running.exchanging(in: snapshot, now: now), now: now)
        }
        layout = Layout(snapshot, estimates)
        triggers.observe(layout, snapshot.policy, now: now)
        round?.observe(layout, now: now)
        guard isSampleDue else { return }
        nextSample = now + Self.sampleInterval
        let isCopying = (round?.urgency ?? .light) != .light
        let watched = layout.nodes(above: Thresholds.start, errors: 0)
            .filter { isCopying || triggers.mayCopy(for: layout.id($0)) }
            .flatMap { node in layout.nodes[node].groups.filter { layout.groups[$0].leader == node }
            }
            .filter { layout.groups[$0].load.leader > layout.target / 4 }
        watch.observe(watched.map { layout.groups[$0].id }, in: shards, now: now)
    }

    private func situation(
        _ layout: Layout, _ policy: BalancePolicy, _ shards: any ShardSource, now: Instant
    ) -> Situation {
        var (layout, catalog) = (layout, ShardCatalog(shards, watch: watch, now: now))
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
        let urgencies = [Urgency.busy, .moderate, .light].filter {
            round?.yields(to: $0, layout, now: now) != false
                && !triggers.due($0, layout, policy, now: now).isEmpty
        }
        guard now >= backoff.until, searches.isDue(cases: urgencies.count, layout, policy, now: now)
        else { return }
        let situation = situation(layout, policy, shards, now: now)
        let mayPropose = policy.relief == .propose || policy.rebalance == .propose
        for mode in mayPropose ? [BalancePolicy.Mode.auto, .propose] : [.auto] {
            for urgency in urgencies {
                let forecast = situation.forecast(urgency, modes: [mode])
                let due = triggers.due(urgency, bytes: forecast.bytes, layout, policy, now: now)
                guard due.contains(where: forecast.relieves),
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
                if var superseded = round?.prediction.verdict(in: layout) {
                    superseded.verdict = .inconclusive
                    output.checks.append(superseded)
                }
                round = Round(forecast, urgency: urgency, id: nextCheckID, estimates, now: now)
                searches = SearchPacer()
                return
            }
        }
    }

    private mutating func act(
        _ snapshot: LoadSnapshot, _ shards: any ShardSource, now: Instant,
        into output: inout BalanceOutput
    ) {
        guard var round, round.phase == .acting else { return running.dropWaiting() }
        var isWaiting = false
        if round.mayAct(in: layout) {
            let planned = round.ledger(now: now).map { Layout(snapshot, $0) } ?? layout
            let next = situation(planned, snapshot.policy, shards, now: now).nextMoves(
                round.urgency)
            isWaiting = next.isWaiting
            for move in next.moves {
                running.add(move)
                round.note(move, now: now)
            }
        }
        output.steps += running.start(snapshot, shards, now: now) { planned, node in
            let step = BalanceStep(
                planned, relieving: node, urgency: round.urgency, check: round.prediction.check)
            // The operator may have changed a mode in the middle of a move.
            return (step.isRelief ? snapshot.policy.relief : snapshot.policy.rebalance) == .auto
                ? step : nil
        }
        // A step that an earlier round left hanging does not keep this one from its verdict.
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
        if round.phase == .settling, round.hasSettled(now: now) {
            estimates.restart(snapshot.groups)
            self.round?.enter(.measuring, now: now)
        }
        guard round.phase == .measuring, round.isMeasured(layout, now: now) else { return }
        if round.deservesAnotherPass(layout) {
            let situation = situation(layout, snapshot.policy, shards, now: now)
            let next = situation.nextMoves(round.urgency)
            if next.moves.isEmpty, next.isWaiting, round.mayAwaitReports(now: now) { return }
            if !next.moves.isEmpty {
                self.round?.beginPass(situation.forecast(round.urgency), estimates, now: now)
                return
            }
        }
        let check = round.prediction.verdict(in: layout)
        backoff.note(check.verdict, now: now)
        output.checks.append(check)
        self.round = nil
    }

    // MARK: Overloads

    private mutating func diagnose(
        _ snapshot: LoadSnapshot, _ shards: any ShardSource, now: Instant
    ) {
        let nodes = layout.eligible.filter {
            triggers.overloadedSince(layout.id($0), now: now) != nil
        }
        .sorted { (layout.level($1), $0) < (layout.level($0), $1) }
        var obstacles = nodes.map { node in
            overloads.first { $0.node.id == layout.id(node) }?.obstacle
        }
        if let round {
            obstacles = zip(nodes, obstacles).map {
                round.prediction.concerns(layout.id($0)) ? nil : $1
            }
            diagnoses = SearchPacer()
        } else if diagnoses.isDue(cases: nodes.count, layout, snapshot.policy, now: now) {
            obstacles = situation(layout, snapshot.policy, shards, now: now)
                .obstacles(on: nodes, backoff: now < backoff.until ? backoff.until : nil)
        }
        overloads = zip(nodes, obstacles).compactMap { node, obstacle in
            let load = layout.load(of: node)
            guard let obstacle = refusals.obstacle(on: load.id) ?? obstacle,
                let since = triggers.overloadedSince(load.id, now: now)
            else { return nil }
            return Overload(
                node: load, utilization: layout.nodes[node].facts.cpu ?? load.cost / 1_000,
                since: since,
                obstacle: obstacle)
        }
    }
}
