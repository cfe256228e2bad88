// The differences between an earlier time and now, as operators see them.

import AdminAPI
import ControllerCore
import KVBase
import ShardCore

extension DifferenceView {
    func isAbout(_ subject: EventSubject) -> Bool {
        switch subject {
        case .table(let name): table == name
        case .node(_, let name): nodes.contains(name)
        case .group(let id): groups.contains(id.rawValue)
        case .shard(let id): shard == id.rawValue
        case .operation: false
        }
    }
}

extension ClusterViews {
    public func comparison(
        with time: UInt64, _ commands: [AuditedCommandView], about subject: EventSubject?,
        limit: Int
    ) -> ComparisonView {
        let datedEvents = datedEvents(commands)
        let (decisions, commands) = (datedEvents.decisions, datedEvents.commands)
        let reach = Self.reach(
            decisions.first, commands.first,
            auditFirst: controller.auditHead.first, restoredAt: controller.restoredAt)
        let since = max(time, reach?.since ?? 0)
        let tables = differences(
            of: TableChanges(
                commands, decisions, since: since, isWhole: reach == nil))
        // Other changes to a table that was created or dropped are not listed.
        let others = Set(tables.filter { $0.then != Self.perhaps }.map(\.table))
        let rest = differences(of: EventChanges(decisions, since: since))
            .filter { !others.contains($0.table) }
        let order = ["setting", "node", "table", "shard", "replicas"]
        let found = (tables + rest).filter { one in subject.map { one.isAbout($0) } ?? true }
            .sorted { ($0.at, $0.what) < ($1.at, $1.what) }
        return ComparisonView(
            since: since, limit: since > time ? reach?.reason : nil,
            differences: Array(
                order.flatMap { kind in found.filter { $0.kind == kind } }.prefix(limit)),
            omitted: max(0, found.count - limit))
    }

    /// Returns the time before which the event log is incomplete, with the reason, or nil if it is complete. `decision`
    /// and `command` are the oldest retained entries, and `auditFirst` is the oldest audit entry's number.
    static func reach(
        _ decision: Decision?, _ command: AuditedCommandView?, auditFirst: UInt64,
        restoredAt: UInt64
    ) -> (since: UInt64, reason: String)? {
        var bounds: [(since: UInt64, reason: String)] = []
        if let decision, decision.number > 1 {
            bounds.append((decision.at, "earlier events are no longer retained"))
        }
        if let command, auditFirst > 1 {
            bounds.append((command.at, "earlier commands are no longer retained"))
        }
        if restoredAt > 0 {
            bounds.append(
                (restoredAt, "the metadata was restored, and may lack what happened before"))
        }
        return bounds.max { $0.since < $1.since }
    }

    private static let perhaps = "perhaps not there"

    private func differences(of changes: TableChanges) -> [DifferenceView] {
        let present = Set(controller.tables.elements.filter { $0.state != .dropping }.map(\.name))
        return changes.changes.compactMap { name, change -> DifferenceView? in
            let isThere = present.contains(name)
            let wasThere = change.wasThere ?? !isThere
            let isAnother = wasThere && isThere && change.isDropped
            guard name != Table.keyspace, wasThere != isThere || isAnother else { return nil }
            return DifferenceView(
                kind: "table", what: "table \(name)",
                then: change.wasThere == nil ? Self.perhaps : wasThere ? "there" : "",
                now: isAnother ? "dropped and made anew" : isThere ? "there" : "", at: change.at,
                table: name)
        }
    }

    private func differences(of changes: EventChanges) -> [DifferenceView] {
        func name(_ node: NodeID) -> String { changes.names[node] ?? nodeName(node) }
        let tables = Set(controller.tables.elements.map(\.name))
        let settings = Set(controller.configuration.map(\.name))
        var found: [DifferenceView] = []
        var replicas: [GroupID: (left: [NodeID], came: [NodeID], at: UInt64)] = [:]
        for (item, change) in changes.net {
            var one = DifferenceView(
                kind: "node", what: "", then: change.then, now: change.now, at: change.at ?? 0)
            switch item {
            case .setting(let setting):
                guard settings.contains(setting) else { continue }
                (one.kind, one.what, one.setting) = ("setting", "setting \(setting)", setting)
            case .node(let id): (one.what, one.nodes) = (name(id), [name(id)])
            case .weight(let id):
                guard controller.nodes[id] != nil else { continue }
                (one.what, one.nodes) = ("weight of \(name(id))", [name(id)])
            case .maintenance(let id):
                guard controller.nodes[id] != nil else { continue }
                (one.what, one.nodes) = ("maintenance of \(name(id))", [name(id)])
            case .cut(let id):
                guard let cut = changes.cuts[id], cut.table.isEmpty || tables.contains(cut.table)
                else { continue }
                (one.kind, one.shard) = ("shard", id.rawValue)
                one.table = cut.table.isEmpty ? nil : cut.table
                one.what = "\(one.table ?? "a table") at \(cut.key)"
                one.then = change.then.isEmpty ? "one shard" : "shard \(id) began there"
                one.now = change.now.isEmpty ? "merged" : "split: shard \(id) begins there"
                one.groups = controller.shards[id].map { [$0.group.rawValue] } ?? []
            case .owner(let id):
                guard let shard = controller.shards[id], let table = controller.tables[shard.table]
                else { continue }
                (one.kind, one.shard, one.table) = ("shard", id.rawValue, table.name)
                one.what = "shard \(id) of \(table.name)"
                (one.then, one.now) = ("in group \(change.then)", "in group \(change.now)")
                one.groups = [change.then, change.now].compactMap { UInt32($0) }
            case .quorumRecovery(let id):
                (one.kind, one.what, one.groups) = ("replicas", "group \(id)", [id.rawValue])
                (one.then, one.now) = ("before quorum loss", "recovered with \(change.now)")
            case .replica(let group, let node):
                var moved = replicas[group] ?? ([], [], 0)
                if change.now.isEmpty { moved.left.append(node) } else { moved.came.append(node) }
                moved.at = max(moved.at, one.at)
                replicas[group] = moved
                continue
            }
            found.append(one)
        }
        func location(_ nodes: [NodeID]) -> String {
            nodes.isEmpty ? "" : "on " + nodes.sorted().map(name).joined(separator: ", ")
        }
        for (id, moved) in replicas where controller.groups[id] != nil {
            let count = max(moved.left.count, moved.came.count)
            found.append(
                DifferenceView(
                    kind: "replicas", what: "replica\(count == 1 ? "" : "s") of group \(id)",
                    then: location(moved.left), now: location(moved.came), at: moved.at,
                    nodes: (moved.left + moved.came).sorted().map(name), groups: [id.rawValue]))
        }
        return found
    }
}
