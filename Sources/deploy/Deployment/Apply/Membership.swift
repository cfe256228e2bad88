import AdminAPI
import DeployCore
import KVBase

/// Adds members to a cluster and removes them. It polls long operations, because a kvctl command that waited on a host
/// would keep that host's deployment lock after the operator has interrupted the run.
struct Membership {
    /// How long a failing call is repeated. It outlasts an election and the detection of a stopped daemon.
    private static let patience = Nanoseconds.seconds(30)
    private static let drainTime = Nanoseconds.seconds(86_400)
    private static let defaultWeight = 10
    /// kvctl's exit code for a refusal.
    private static let refused = 7

    private let calls: ClusterCalls
    private let progress: HostProgress

    init(_ calls: ClusterCalls, _ progress: HostProgress) {
        (self.calls, self.progress) = (calls, progress)
    }

    /// Runs a kvctl command and returns its JSON output. Retries for up to `patience` until the command succeeds or
    /// `isDone` accepts the failed reply, but throws a permanent error at once. With `awaitsMembers`, refusals are
    /// retried too, because the controller refuses some commands until it has noticed that a daemon has started,
    /// stopped or dropped its replicas.
    @discardableResult
    func call(
        _ command: String, _ arguments: [String] = [], flags: [String] = [], input: Bytes = [],
        awaitsMembers: Bool = false,
        isDone: (ClusterCalls.Reply) throws(DeployError) -> Bool = { _ in false }
    ) throws(DeployError) -> JSONValue {
        var last: ClusterCalls.Reply?
        do throws(DeployError) {
            try progress.wait(atMost: Self.patience) { () throws(DeployError) in
                let reply = try calls.reply(command, arguments, flags: flags, input: input)
                last = reply
                if reply.status == 0 { return nil }
                if try isDone(reply) { return nil }
                let mayPass = awaitsMembers && reply.error.kind == .refused
                guard mayPass || !reply.error.isPermanent else { throw reply.error }
                return reply.message
            }
        } catch {
            throw error.kind == .timeout ? last?.error ?? error : error
        }
        return last?.json ?? .null
    }

    func addController(_ name: String, at address: String) throws(DeployError) {
        try call("controller add", [name, address], awaitsMembers: true) {
            (_) throws(DeployError) in
            try calls.facts().controller(name)?.isMember == true
        }
    }

    func remove(_ role: DaemonRole, _ name: String) throws(DeployError) {
        try call(
            "\(role) remove", [name], flags: role == .node ? ["--yes"] : [], awaitsMembers: true
        ) {
            (_) throws(DeployError) in
            let facts = try calls.facts()
            return switch role {
            case .controller: facts.controller(name) == nil
            case .node: facts.node(name) == nil
            case .router: !(facts.routers + facts.absentRouters).contains(name)
            }
        }
    }

    func revoke(_ role: DaemonRole, _ name: String) throws(DeployError) {
        try call("certs revoke", [role.rawValue, name], flags: ["--yes"]) {
            (reply) throws(DeployError) in
            // A daemon that never joined has nothing to revoke.
            guard reply.status == Self.refused else { return false }
            return try !calls.call("certs list")["certificates"].elements.contains {
                $0["kind"].text == role.rawValue && $0["name"].text == name && $0["state"] == "good"
            }
        }
    }

    /// Throws if a dry run shows that the other nodes cannot take the replicas of the nodes `names`.
    func checkDecommission(_ names: [String]) throws(DeployError) {
        let reply = try calls.reply("node decommission", names, flags: ["--dry-run"])
        if reply.status == Self.refused { throw reply.error }
    }

    func decommission(_ names: [String]) throws(DeployError) {
        let nodes = try calls.facts().nodes.filter { names.contains($0.name) }
        guard !nodes.isEmpty else { return }
        try call("node decommission", nodes.map(\.name), flags: ["--dry-run"], awaitsMembers: true)
        try runOperation(decommissioning: nodes.map(\.name))
    }

    private func runOperation(decommissioning names: [String]) throws(DeployError) {
        // An interrupted run may have left an operation on only some of the nodes, which would refuse this one.
        for earlier in try runningOperations()
        where earlier.nodes?.contains(where: names.contains) == true {
            let end = try awaitEnd(ofOperation: "\(earlier.id)")
            guard end.step == "done" else { throw end.error }
        }
        let started = try call(
            "node decommission", names, flags: ["--yes", "--no-wait"], awaitsMembers: true)
        let end = try awaitEnd(ofOperation: started["id"].text)
        guard end.step == "done" else { throw end.error }
    }

    func recommission(_ name: String) throws(DeployError) {
        let operations = try runningOperations()
        if let decommission = operations.first(where: { $0.nodes?.contains(name) == true }) {
            try cancel(decommission)
            _ = try awaitEnd(ofOperation: "\(decommission.id)")
            // The rollback may return the node to the spare pool, but a later step of the plan decides that.
            try setSpare(name, to: false)
        }
        for drain in operations where drain.kind == "drain" && drain.from == name {
            try cancel(drain)
        }
        guard let node = try calls.facts().node(name) else { return }
        if node.weight == 0 { try call("node weight", [name, "\(Self.defaultWeight)"]) }
        try call("node drain", [name], flags: ["--end"], awaitsMembers: true) {
            (_) throws(DeployError) in
            try calls.facts().node(name)?.state != "draining"
        }
    }

    /// With `isSpare`, moves the node's replicas away and adds it to the spare pool. Otherwise takes it out of the
    /// pool.
    func changeSpare(_ name: String, to isSpare: Bool) throws(DeployError) {
        if isSpare {
            try checkDecommission([name])
            try drain(name)
        }
        try setSpare(name, to: isSpare)
    }

    private func drain(_ name: String) throws(DeployError) {
        var drain = NodeDrain(name)
        try progress.wait(atMost: Self.drainTime) { () throws(DeployError) in
            // The operations are read first: if one ends in between, the count shows its result.
            let operations = try runningOperations()
            let replicas = try calls.facts().node(name)?.replicas ?? 0
            return try drain.advance(operations, replicas: replicas) { () throws(DeployError) in
                let reply = try calls.reply("node drain", [name], flags: ["--no-wait"])
                return reply.status == 0 ? nil : reply.error
            }
        }
    }

    private func setSpare(_ name: String, to isSpare: Bool) throws(DeployError) {
        try call("node spare", [name], flags: isSpare ? [] : ["--end"], awaitsMembers: true) {
            (_) throws(DeployError) in
            try (calls.facts().node(name)?.state == "spare") == isSpare
        }
    }

    private func cancel(_ operation: OperationView) throws(DeployError) {
        try call("ops cancel", ["\(operation.id)"]) { $0.status == Self.refused }
    }

    /// Waits for the operation to finish. Returns its last step, and the error to throw unless that step is `done`.
    private func awaitEnd(ofOperation id: String) throws(DeployError) -> (
        step: String, error: DeployError
    ) {
        var (step, outcome) = ("", "")
        try progress.wait(atMost: Self.drainTime) { () throws(DeployError) in
            let operation = try calls.view("ops show \(id)", as: OperationView.self)
            (step, outcome) = (operation.step, operation.outcome)
            return operation.finished
                ? nil : "operation \(id) at \(operation.percent) %: \(operation.note)"
        }
        // A decommission fails only if a drain stays refused.
        let kind: DeployError.Kind = step == "failed" ? .refused : .failed
        return (step, DeployError(kind, "operation \(id) \(step): \(outcome)"))
    }

    private func runningOperations() throws(DeployError) -> [OperationView] {
        try calls.view("ops list", as: OperationsView.self).operations.filter {
            !$0.finished && $0.step != "proposed"
        }
    }
}
