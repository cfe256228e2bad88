// Keeps the rules that count leaders, replicas or bytes from undoing the balance of cost.

import KVBase

struct Veto {
    /// In thousandths of the target. Well below a balanced node, or noise would let a step through sooner or later.
    private static let limit = 900

    let layout: Layout
    /// While a round acts or measures, no load may move behind its back.
    let isRoundOpen: Bool

    func allowsTransfer(of id: GroupID, to node: NodeID) -> Bool {
        guard let group = group(id), let node = layout.index(of: node) else { return true }
        return allows(Shift(group.load, from: group, to: group.members, leader: node))
    }

    func allowsReplicaMove(of id: GroupID, from: NodeID, to: NodeID) -> Bool {
        guard let group = group(id), let from = layout.index(of: from),
            let to = layout.index(of: to)
        else { return true }
        let members = group.members.map { $0 == from ? to : $0 }
        // If the leader's replica goes, any member may be elected.
        let leaders: [Int?] = group.leader == from ? members : [group.leader]
        return leaders.allSatisfy {
            allows(Shift(group.load, from: group, to: members, leader: $0))
        }
    }

    func allowsShardMove(of load: Load, from: GroupID, to: GroupID) -> Bool {
        guard let source = group(from), let target = group(to) else { return true }
        if from == to { return !isRoundOpen || load.leader <= negligible }
        return allows(Shift(load, from: source, to: target.members, leader: target.leader))
    }

    private var negligible: Int { layout.negligible }

    private func group(_ id: GroupID) -> Layout.Group? {
        layout.index(of: id).map { layout.groups[$0] }
    }

    private func allows(_ shift: Shift) -> Bool {
        if shift.changes.allSatisfy({ $0.cost <= negligible }) { return true }
        guard !isRoundOpen else { return false }
        return shift.peak(in: layout) <= layout.target.scaled(Self.limit)
            || shift.changes.contains {
                layout.level($0.node) > layout.target.scaled(Thresholds.start)
                    && shift.relieves($0.node, by: negligible, in: layout)
            }
    }
}
