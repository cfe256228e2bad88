// What a whole round would achieve.

struct Forecast: Sendable {
    let moves: [Move]
    let before: Layout
    let after: Layout

    init(_ layout: Layout, _ catalog: ShardCatalog, _ permits: Permits) {
        var search = CostSearch(layout, catalog, permits)
        moves = search.plan()
        before = layout
        after = search.layout
    }

    var bytes: Int { moves.flatMap(\.steps).reduce(0) { $0 + $1.bytes } }

    /// The layout indices of the nodes whose load the planned moves change by more than `Thresholds.roundGain`.
    var affected: [Int] {
        before.eligible.filter {
            abs(after.level($0) - before.level($0)) > before.level($0).scaled(Thresholds.roundGain)
        }
    }

    func relieves(_ node: Int) -> Bool {
        before.level(node) - after.level(node) > before.level(node).scaled(Thresholds.roundGain)
    }

    func check(id: UInt64) -> DecisionCheck {
        DecisionCheck(
            id: id, before: UInt32(clamping: before.imbalance(of: before.eligible)),
            expected: UInt32(clamping: after.imbalance(of: after.eligible)))
    }

    /// The plan's steps in order. A destination group that does not exist yet is given as `newGroup` with its members.
    var script: [GoalStep] {
        moves.flatMap { move in
            move.steps.map { step in
                GoalStep(
                    goal: .cost,
                    action: step.destination.map { step.action.redirected(to: spelled($0)) }
                        ?? step.action,
                    group: step.group, load: step.load, bytes: step.bytes, relieved: move.node)
            }
        }
    }

    private func spelled(_ destination: BalanceStep.Destination) -> BalanceStep.Destination {
        guard case .group(let id) = destination, let index = after.index(of: id),
            after.groups[index].isPlanned, let leader = after.groups[index].facts.leader
        else { return destination }
        return .newGroup(members: after.groups[index].facts.members, leader: leader)
    }
}

extension BalanceStep {
    init(_ step: PlannedStep, relieving node: NodeLoad, urgency: Urgency, check: DecisionCheck) {
        self.init(
            action: step.action, group: step.group, node: node, load: step.load,
            isRelief: urgency == .busy && step.action.shard != nil, check: check)
    }
}
