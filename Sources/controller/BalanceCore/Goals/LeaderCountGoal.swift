// No node leads two groups more than a follower of one of them.

import KVBase

struct LeaderCountGoal: Goal {
    let name = GoalName.leaderCount

    func search(in layout: Layout, _ source: any GoalSource, offer: (GoalStep) -> StepResponse)
        -> [Impasse]
    {
        var transfers: [(gain: Int, group: GroupID, from: Int, to: Int)] = []
        for group in layout.groups {
            guard let from = group.leader else { continue }
            for to in group.members {
                let gain = layout.nodes[from].facts.leaders - layout.nodes[to].facts.leaders
                if gain > 1 { transfers.append((gain, group.id, from, to)) }
            }
        }
        var impasse: Impasse?
        // The sort is stable, so among equals the first group goes first.
        for (gain, group, from, to) in transfers.sorted(by: { $0.gain > $1.gain }) {
            let reason =
                "\(source.describe(.node(layout.id(from)))) leads \(gain) groups more than "
                + source.describe(.node(layout.id(to)))
            let action = BalanceStep.Action.transferLeader(group, to: layout.id(to))
            switch offer(GoalStep(goal: name, action: action, group: group, reason: reason)) {
            case .stop: return []
            case .skip, .held: break
            case .blocked(let obstacle):
                impasse = impasse ?? Impasse(group: group, problem: reason, obstacle: obstacle)
            }
        }
        return impasse.map { [$0] } ?? []
    }
}
