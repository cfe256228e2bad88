// Derives from the cluster's state which commands of a runbook are done, and which is next.

import AdminAPI
import ControllerCore
import KVBase
import SettingsCore
import ShardCore

/// A runbook command whose completion can be determined from the cluster's state. Other commands are shown as plain
/// text.
public enum RunbookStep: Equatable {
    case replace(node: String)
    case replaceReplica(GroupID, node: String)
    case remove(node: String)
    case maintain(node: String, seconds: Double)
    case endMaintenance(node: String)
    case reduceWeight(node: String, weight: UInt8)
    case set(String, to: String)
    case resume(OperationID)
    case apply(OperationID)

    public enum Progress: Equatable {
        case done
        case due
        /// An operation is carrying out the step.
        case running(OperationID)
        /// The step is not done, and should not be done now. The string gives the reason.
        case needless(String)
    }

    /// Parses the arguments of a kvctl command whose placeholders are filled in. Fails if the command is not one of
    /// this type's cases.
    init?(_ words: [String]) {
        var words = words
        if ["--wait", "--yes"].contains(words.last ?? "") { words.removeLast() }
        func read(_ form: String) -> [String]? {
            let wanted = form.split(separator: " ")
            guard wanted.elementsEqual(words, by: { $0 == "*" || $0 == $1 }) else { return nil }
            return zip(wanted, words).filter { $0.0 == "*" }.map(\.1)
        }
        if let given = read("replace *") {
            self = .replace(node: given[0])
        } else if let given = read("replace --group * --replica *"), let id = UInt32(given[0]) {
            self = .replaceReplica(GroupID(id), node: given[1])
        } else if let given = read("node remove *") {
            self = .remove(node: given[0])
        } else if let given = read("node maintenance * --for *"),
            let time = try? DurationText.parse(given[1])
        {
            self = .maintain(node: given[0], seconds: Double(time.count) / 1e9)
        } else if let given = read("node maintenance * --end") {
            self = .endMaintenance(node: given[0])
        } else if let given = read("node weight * *"), let weight = UInt8(given[1]) {
            self = .reduceWeight(node: given[0], weight: weight)
        } else if let given = read("config set * *") {
            self = .set(given[0], to: given[1])
        } else if let given = read("ops resume *"), let id = UInt32(given[0]) {
            self = .resume(OperationID(id))
        } else if let given = read("ops apply *"), let id = UInt32(given[0]) {
            self = .apply(OperationID(id))
        } else {
            return nil
        }
    }

    /// The request that kvctl sends for this step.
    public var request: any APIRequest {
        switch self {
        case .replace(let node): API.Replace(node: node)
        case .replaceReplica(let id, let node): API.Replace(node: node, group: id.rawValue)
        case .remove(let node): API.RemoveNode(node: node)
        case .maintain(let node, let seconds): API.BeginMaintenance(node: node, seconds: seconds)
        case .endMaintenance(let node): API.EndMaintenance(node: node)
        case .reduceWeight(let node, let weight): API.SetNodeWeight(node: node, weight: Int(weight))
        case .set(let name, let value): API.SetSetting(name: name, value: value)
        case .resume(let id): API.ResumeOperation(operation: id.rawValue)
        case .apply(let id): API.ApplyProposal(operation: id.rawValue)
        }
    }
}

extension StepView {
    /// Creates the view of a runbook step whose predecessors are all done. `isFound` means that a finding or alert of
    /// this runbook is active, and `isCalledFor` that such a finding or alert concerns the objects that the step names.
    init(_ step: RunbookStep, _ standing: RunbookStep.Progress, isCalledFor: Bool, isFound: Bool) {
        var (standing, isCalledFor) = (standing, isCalledFor)
        switch step {
        // This undoes an earlier step, by which time the alert has usually ended.
        case .endMaintenance: isCalledFor = true
        // The node may never have had a replica of this group.
        case .replaceReplica where standing == .done && isFound && !isCalledFor:
            standing = .needless("the current finding is not about that node")
        default: break
        }
        switch standing {
        case .done: self.init(state: "done")
        case .running(let id): self.init(state: "running", operation: id.rawValue)
        case .needless(let why): self.init(state: "needless", reason: why)
        case .due where isCalledFor:
            let request = step.request
            self.init(
                state: "next", verb: type(of: request).endpoint.verb,
                arguments: .object(request.arguments))
        case .due: self.init(state: "needless", reason: "no active finding or alert calls for it")
        }
    }

    static let later = StepView(state: "later")
}

extension ClusterViews {
    public func progress(of step: RunbookStep) -> RunbookStep.Progress {
        switch step {
        case .replace(let name):
            guard let node = node(named: name), node.replicas > 0 else { return .done }
            // An alert may concern a healthy node that only Prometheus cannot reach.
            let isHealthy = node.isLive && !node.isDegraded
            return emptying(node)
                ?? (isHealthy ? .needless("\(name) is up and healthy") : progressOfLost(node))
        case .replaceReplica(let id, let name): return progress(ofReplicaOf: id, on: name)
        case .remove(let name):
            guard let node = node(named: name) else { return .done }
            return node.connection == nil ? .due : .needless("\(name) still runs")
        case .maintain(let name, _): return progress(name, isDone: \.isInMaintenance)
        case .endMaintenance(let name): return progress(name) { !$0.isInMaintenance }
        case .reduceWeight(let name, let weight): return progress(name) { $0.weight <= weight }
        case .set(let name, let value):
            let isSet = controller.configuration.contains { $0.name == name && $0.value == value }
            return isSet ? .done : .due
        case .resume(let id): return progress(id, isDue: \.isPaused)
        case .apply(let id): return progress(id) { $0.step == .proposed }
        }
    }

    private func progressOfLost(_ node: NodeStatus) -> RunbookStep.Progress {
        guard silentZones.contains(where: { $0.zone == node.record.zone }) else { return .due }
        return .needless(
            "no node of its zone sends heartbeats; first check what its machines share")
    }

    private func progress(whileOpen record: OperationRecord) -> RunbookStep.Progress {
        if record.step == .proposed { return .needless("operation \(record.id) is only proposed") }
        return record.isPaused
            ? .needless("operation \(record.id) is paused; see: kvctl debug runbook RK041")
            : .running(record.id)
    }

    private func node(named name: String) -> NodeStatus? {
        controller.nodes.elements.first { $0.record.name == name }
    }

    private func progress(_ name: String, isDone: (NodeStatus) -> Bool) -> RunbookStep.Progress {
        guard let node = node(named: name) else { return .needless("\(name) was removed") }
        return isDone(node) ? .done : .due
    }

    private func progress(
        _ id: OperationID, isDue: (OperationRecord) -> Bool
    ) -> RunbookStep.Progress {
        guard let record = controller.records.storedOperation(id)?.record else {
            return .needless("operation \(id) is no longer in the history")
        }
        guard record.isFinished else { return isDue(record) ? .due : progress(whileOpen: record) }
        return record.step == .done ? .done : .needless("operation \(id) \(record.step.predicate)")
    }

    /// Returns the progress of the open replace or drain operation that moves replicas off the node, or nil if there is
    /// none.
    private func emptying(_ node: NodeStatus) -> RunbookStep.Progress? {
        let moving = openOperations.map(\.record).filter {
            $0.old.node == node.record.id && $0.step != .proposed
        }
        let whole = moving.first { $0.kind == .replaceNode || $0.kind == .drain }
        return (whole ?? moving.first { $0.kind == .replaceReplica }).map(progress(whileOpen:))
    }

    private func progress(ofReplicaOf id: GroupID, on name: String) -> RunbookStep.Progress {
        guard let group = controller.groups[id],
            let index = group.record.placements.firstIndex(where: { nodeName($0.node) == name })
        else { return .done }
        let placement = group.record.placements[index]
        let replacing = openOperations.map(\.record).first {
            $0.kind == .replaceReplica && $0.group == id && $0.old.replica == placement.replica
                && $0.step != .proposed
        }
        if let replacing { return progress(whileOpen: replacing) }
        guard !controller.records.isLagging(placement.replica) else { return .due }
        return switch state(group.reports[index], placement) {
        case "active": .needless("its replica on \(name) is active")
        case "lagging", "restoring": .needless("its replica on \(name) is catching up")
        default: controller.nodes[placement.node].map(progressOfLost) ?? .due
        }
    }
}
