// Pursues an ordered list of goals over one layout. No step for a goal may set an earlier goal back.

/// The balancing goals, in order of priority.
public enum GoalName: CaseIterable, Sendable {
    case space, groupRate, cost, replicaCount, nodeBytes, groupBytes, leaderCount
}

protocol Goal: Sendable {
    var name: GoalName { get }

    /// Offers steps that would advance the goal, best first, until the response is `.stop`. Returns the problems for
    /// which it found no step.
    func search(in layout: Layout, _ source: any GoalSource, offer: (GoalStep) -> StepResponse)
        -> [Impasse]

    /// Returns why a change proposed by a lower-priority goal would harm this goal, or nil if it would not.
    func objection(to change: LayoutChange, in layout: Layout) -> String?

    /// Marks resources in `layout` as unavailable to lower-priority goals, so that their searches do not consider them.
    func restrict(_ layout: inout Layout)
}

extension Goal {
    func objection(to change: LayoutChange, in layout: Layout) -> String? { nil }
    func restrict(_ layout: inout Layout) {}
}

public struct Planner: Sendable {
    private var layout: Layout
    /// The goals, in order of priority.
    private let goals: [any Goal]

    init(_ layout: Layout, goals: [any Goal]) {
        self.layout = layout
        self.goals = goals
    }

    /// Passes the steps for goal `name` to `offer`, unless a higher-priority goal objects, and returns the problems
    /// that have no step. `hold` sees each step first and declines it by returning a response, since a dead node or an
    /// operator's decision explains a wait better than a goal's objection.
    @discardableResult
    public func search(
        _ name: GoalName, in source: any GoalSource,
        hold: (GoalStep) -> StepResponse? = { _ in nil }, offer: (GoalStep) -> StepResponse
    ) -> [Impasse] {
        let (layout, earlier) = (layout(for: name), goals.prefix { $0.name != name })
        return goals.first { $0.name == name }?.search(in: layout, source) { step in
            if let response = hold(step) { return response }
            return step.change.flatMap { objection(to: $0, of: earlier) }.map(StepResponse.blocked)
                ?? offer(step)
        } ?? []
    }

    /// Returns why some goal objects to a change that itself serves no goal, such as a merge, or nil if no goal
    /// objects.
    public func objection(to change: LayoutChange) -> String? {
        objection(to: change, of: goals[...])
    }

    /// Changes the planner's layout as if the step were done.
    public mutating func assume(_ step: GoalStep) {
        var actions = [step.action]
        if case .moveReplica(let id, let from, let to) = step.action {
            layout.space.assume(id, from: from, to: to)
        }
        if case .moveReplica(let id, let from, _) = step.action, let group = layout[id],
            group.leader == layout.index(of: from),
            let heir = group.members.first(where: { $0 != group.leader })
        {
            actions.append(.transferLeader(id, to: layout.id(heir)))
        }
        for action in actions {
            layout.apply(
                PlannedStep(action: action, group: step.group, load: step.load, bytes: step.bytes),
                occupies: false)
        }
    }

    /// Returns the layout for a goal, without the resources that higher-priority goals withhold.
    func layout(for name: GoalName) -> Layout {
        goals.prefix { $0.name != name }.reduce(into: layout) { $1.restrict(&$0) }
    }

    private func objection(to change: LayoutChange, of goals: ArraySlice<any Goal>) -> String? {
        goals.compactMap { $0.objection(to: change, in: layout) }.first
    }
}
