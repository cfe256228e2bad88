import KVBase

/// One attempt to even out the load, in passes that each move load and then measure the result. Split keys come from a
/// few hundred samples, so the first pass misses by some percent, and later ones correct that.
struct Round: Sendable {
    enum Phase: Sendable { case acting, settling, measuring }

    private static let passesMax = 8
    /// How long a pass plans with the load estimates saved at its start (`ledger`) instead of current ones. During this
    /// time, reports of a new load are still rising, and not at the same rate for all groups.
    private static let ledgerTime = Nanoseconds.seconds(15)
    private static let restTime = Nanoseconds.seconds(20)
    /// How long the load must be measured at low request rates before the result is precise enough to plan another
    /// pass.
    private static let slowMeasurement = Nanoseconds.seconds(60)
    /// How long the CPU time of nodes is measured before it can confirm a prediction.
    private static let confirmationTime = Nanoseconds.seconds(15)

    let urgency: Urgency
    private let initialFloor: Int
    /// Nodes above the target for which the round copies nothing: they have ample CPU, or are backing off.
    let spared: Set<NodeID>
    private(set) var prediction: Prediction
    private(set) var phase = Phase.acting
    private var phaseStart: Instant
    private var lastActivity: Instant
    private var passes = 0
    /// Whether the latest pass was planned from a measurement that lasted `slowMeasurement` or longer, with a load that
    /// was not bursty.
    private var wasPassSlow = false
    /// Whether the round's prediction has been reported as met. The round then stays open only to correct any imbalance
    /// that a longer measurement shows.
    private(set) var isConfirmed = false
    /// By how much the nodes exceeded the target load level in total when the pass began, in thousandths of that level.
    private var excess = 0
    /// The forecast for the current pass: by how much it lowers `excess`, and how much CPU cost it moves to do so.
    private var promised = (relief: 0, cost: 0)
    private var shifted = 0
    /// Whether the load was bursty at any time during the round. Measurements then take longer, because one that starts
    /// between bursts sees no load at all.
    private var isBursty = false
    /// The number of moves that the pass may still start. A pass that needs far more moves or bytes than forecast is
    /// following a load that keeps moving.
    private var movesLeft = 0
    private var bytesLeft = 0
    private var ledger: LoadEstimates
    /// Whether the load was bursty when the pass began. The pass then plans with its saved load estimates (`ledger`)
    /// for longer, because a few minutes of reports cannot improve them.
    private var isLedgerSlow = false
    private var changes: [(group: GroupID, isLeader: Bool, at: Instant)] = []

    init(
        _ forecast: Forecast, urgency: Urgency, floor: Int, id: UInt64, _ estimates: LoadEstimates,
        now: Instant
    ) {
        self.urgency = urgency
        initialFloor = floor
        spared = Set(forecast.before.nodes.filter(\.isSpared).map(\.facts.id))
        prediction = Prediction(forecast, id: id, now: now)
        (phaseStart, lastActivity, ledger) = (now, now, estimates)
        beginPass(forecast, estimates, now: now)
    }

    /// The lowest target load level for this round, raised in proportion as reports of a new load catch up.
    var floor: Int { initialFloor.scaled(prediction.rise) }

    mutating func observe(_ layout: Layout, now: Instant) {
        prediction.observe(layout, now: now)
        isBursty = isBursty || layout.isBursty
    }

    mutating func observe(_ changes: ChangeHistory) { prediction.observe(changes) }

    // MARK: Acting

    mutating func beginPass(_ forecast: Forecast, _ estimates: LoadEstimates, now: Instant) {
        wasPassSlow = !isBursty && now - phaseStart >= Self.slowMeasurement
        enter(.acting, now: now)
        passes += 1
        excess = Self.excess(in: forecast.before)
        promised = (
            excess - Self.excess(in: forecast.after), forecast.moves.reduce(0) { $0 + $1.cost }
        )
        shifted = 0
        movesLeft = 3 * forecast.moves.count + 8
        bytesLeft = 2 * forecast.bytes + (1 << 20)
        ledger = estimates
        isLedgerSlow = forecast.before.isBursty
        changes = []
    }

    func mayAct(in layout: Layout) -> Bool {
        phase == .acting && movesLeft > 0 && bytesLeft > 0 && !prediction.hasLoadFallen(in: layout)
    }

    /// Whether a new round of urgency `other` for `node` may replace this round. It may if the node's overload is new,
    /// or if this round only transfers leaders and `other` is more urgent, or if this round can do nothing but wait for
    /// a slow step.
    func yields(
        to other: Urgency, for node: NodeID, _ layout: Layout, _ history: ChangeHistory,
        now: Instant
    ) -> Bool {
        let isNew =
            spared.contains(node) || history.hasCapacityChanged(since: prediction.madeAt)
            || history.loadChange(of: node, since: prediction.madeAt) != nil
        if isNew, other != .light || urgency == .light { return true }
        let isOutranked = urgency == .light && other != .light
        // New leaders must have counted their load first.
        guard phase == .acting else {
            return isOutranked && (phase == .measuring || now - lastActivity >= .seconds(10))
        }
        return now - lastActivity >= Self.restTime && (isOutranked || !mayAct(in: layout))
    }

    /// Returns the layout with the load estimates from the start of the pass; nil once current estimates should be
    /// used.
    func ledgerLayout(_ snapshot: LoadSnapshot, now: Instant) -> Layout? {
        guard now - phaseStart < Self.ledgerTime * (isLedgerSlow ? 40 : 1) else { return nil }
        return Layout(snapshot, ledger, floor: passes == 1 ? initialFloor : floor)
    }

    /// Excludes the groups that the round changed within `restTime` from leader transfers and replica moves, and after
    /// a shard move also from giving shards away. Their load reports are still disturbed by the round's own steps.
    func restrict(_ layout: inout Layout, _ catalog: inout ShardCatalog, now: Instant) {
        for change in changes where now - change.at < Self.restTime {
            layout.update(change.group) {
                ($0.mayTransferLeader, $0.mayMoveReplica) = (false, false)
            }
            if !change.isLeader { catalog.resting.insert(change.group) }
        }
    }

    mutating func record(_ move: Move, now: Instant) {
        // The load reports attribute past appends to the part of the shard that stays.
        if move.cutsTail, let piece = move.piece { rest(piece.group, now: now) }
        // Whole shards are limited by their bytes: the forecast cannot count those that no report names.
        switch move.executable[0].action {
        case .moveShard: break
        default: movesLeft -= 1
        }
        if move.refinement == nil { shifted += move.cost }
        bytesLeft -= move.executable.reduce(0) { $0 + $1.bytes }
    }

    /// Keeps the group from giving shards away for `restTime`, because its reports will be wrong for a while.
    private mutating func rest(_ group: GroupID, now: Instant) {
        changes.append((group, false, now))
    }

    mutating func record(_ outcome: RunningMoves.Outcome, now: Instant) {
        lastActivity = now
        changes.removeAll { now - $0.at >= Self.restTime }
        if outcome.step.action.shard == nil {
            changes.append((outcome.step.group, true, now))
        }
    }

    mutating func record(_ handover: RunningMoves.Handover, now: Instant) {
        ledger.move(handover.load, from: handover.source, to: handover.receiver, now: now)
        rest(handover.receiver, now: now)
    }

    /// Whether the round is moving load, but no step has ended for 60 s, because its steps are slow, hung or paused.
    func isStalled(now: Instant) -> Bool { phase == .acting && now - lastActivity >= .seconds(60) }

    /// Ends the phase of moving load; call it when no step is running. If `isWaiting`, more moves may become possible,
    /// so the phase ends only after 10 s without activity, or 40 s if the load is bursty.
    mutating func idle(isWaiting: Bool, now: Instant) {
        let patience: Nanoseconds = isBursty ? .seconds(40) : .seconds(10)
        if !isWaiting || now - lastActivity >= patience { phase = .settling }
    }

    // MARK: Measuring

    func hasSettled(now: Instant) -> Bool { now - lastActivity >= LoadEstimates.lag + .seconds(2) }

    mutating func enter(_ phase: Phase, now: Instant) {
        (self.phase, phaseStart, lastActivity) = (phase, now, now)
    }

    /// Whether the measuring phase has lasted long enough: normally 4 s, but about a minute if the load is bursty, or
    /// if low request rates leave the result uncertain.
    func isMeasured(_ layout: Layout, now: Instant) -> Bool {
        let isPrecise = layout.eligible.allSatisfy {
            layout.nodes[$0].error <= max(layout.level($0), layout.target) / 50
        }
        let isPlain = !layout.nodes(above: Thresholds.start, errors: 3).isEmpty
        let isQuick = isPrecise || isPlain || urgency == .light
        return now - phaseStart
            >= (isBursty ? .seconds(64) : isQuick ? .seconds(4) : Self.slowMeasurement)
    }

    /// Returns an early `.met` result if the measured CPU time already confirms the prediction, and otherwise nil. It
    /// returns a result at most once per round.
    mutating func confirm(in layout: Layout, _ history: ChangeHistory, now: Instant) -> RoundResult?
    {
        guard phase == .measuring, !isConfirmed,
            now - phaseStart >= Self.confirmationTime,
            prediction.isBorneOut(in: layout, isBursty: isBursty)
        else { return nil }
        let result = prediction.verdict(in: layout, history, best: 0)
        isConfirmed = result.check.verdict == .met
        return isConfirmed ? result : nil
    }

    /// Whether the round may still postpone its verdict to wait for load reports that allow another pass, such as the
    /// reports of the next burst.
    func mayAwaitReports(now: Instant) -> Bool { now - phaseStart < .seconds(isBursty ? 110 : 20) }

    /// Whether the last pass reduced the imbalance enough to justify another, and the limit of passes is not reached.
    func deservesAnotherPass(_ layout: Layout) -> Bool {
        guard passes < Self.passesMax, shifted > 0, !prediction.hasLoadFallen(in: layout) else {
            return false
        }
        // A slow pass takes over a minute, and its gain is lost in the noise. Another is only for a node that would
        // otherwise start a new round.
        if wasPassSlow { return !layout.nodes(above: Thresholds.start, errors: 0).isEmpty }
        let due = promised.relief.scaled(min(shifted, promised.cost), of: promised.cost)
        return excess - Self.excess(in: layout) > due / 3
    }

    private static func excess(in layout: Layout) -> Int {
        layout.eligible.reduce(0) { $0 + max(0, layout.level($1) - layout.target) }.scaled(
            1_000, of: layout.target)
    }
}
