// Adds and removes members of a cluster, with commands that release 0.3 has too.

import AdminAPI
import DeployCore
import KVBase
import OperatorClient

/// Adds members to a cluster and removes them. It polls long operations, because a kvctl command that waited on a host
/// would keep that host's deployment lock after the operator has interrupted the run.
struct Membership {
    /// How long a failing call is repeated. It outlasts an election and the detection of a stopped daemon.
    private static let patience = Nanoseconds.seconds(30)
    private static let drainTime = Nanoseconds.seconds(86_400)
    private static let defaultWeight = 10
    /// kvctl's exit codes for a usage error and a refusal. Release 0.3 exits with `usage` for a command that it lacks.
    private static let (usage, refused) = (2, 7)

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
            return try !calls.call("certs")["certificates"].elements.contains {
                $0["kind"].text == role.rawValue && $0["name"].text == name && $0["state"] == "good"
            }
        }
    }

    /// Throws if a dry run shows that the other nodes cannot take the replicas of the nodes `names`. Release 0.3 has no
    /// dry run, so there the problem shows only during the drain.
    func checkDecommission(_ names: [String]) throws(DeployError) {
        let reply = try calls.reply("node decommission", names, flags: ["--dry-run"])
        if reply.status == Self.refused { throw reply.error }
    }

    func decommission(_ names: [String]) throws(DeployError) {
        let nodes = try calls.facts().nodes.filter { names.contains($0.name) }
        guard !nodes.isEmpty else { return }
        if try plan(decommissionOf: nodes.map(\.name))["durable"] == .bool(true) {
            return try runOperation(decommissioning: nodes.map(\.name))
        }
        // Dead nodes go first, because their groups already lack redundancy.
        let ordered = nodes.filter { !$0.isLive } + nodes.filter(\.isLive)
        var decommission = LegacyDecommission(self)
        try decommission.run(ordered.map(\.name))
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
        try call("drain", [name], flags: ["--end"], awaitsMembers: true) {
            (_) throws(DeployError) in
            try calls.facts().node(name)?.state != "draining"
        }
    }

    /// With `isSpare`, moves the node's replicas away and adds it to the spare pool. Otherwise takes it out of the
    /// pool.
    func changeSpare(_ name: String, to isSpare: Bool) throws(DeployError) {
        if isSpare {
            try checkDecommission([name])
            var decommission = LegacyDecommission(self)
            try decommission.drain(name)
        }
        try setSpare(name, to: isSpare)
    }

    /// Returns the output of `kvctl node decommission --dry-run`, or JSON null if kvctl is too old to have the command.
    private func plan(decommissionOf names: [String]) throws(DeployError) -> JSONValue {
        try call("node decommission", names, flags: ["--dry-run"], awaitsMembers: true) {
            $0.status == Self.usage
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

extension Membership: DecommissionClient {
    typealias Failure = DeployError

    func nodes() throws(DeployError) -> [LeavingNode] {
        try calls.facts().nodes.map {
            LeavingNode(name: $0.name, weight: $0.weight, state: $0.state)
        }
    }

    func setWeight(of name: String, to weight: Int) throws(DeployError) {
        try call("node weight", [name, "\(weight)"])
    }

    func setSpare(_ name: String, to isSpare: Bool) throws(DeployError) {
        try call("node spare", [name], flags: isSpare ? [] : ["--end"], awaitsMembers: true) {
            (_) throws(DeployError) in
            try (calls.facts().node(name)?.state == "spare") == isSpare
        }
    }

    func check(_ names: [String]) throws(DeployError) { _ = try plan(decommissionOf: names) }

    func inspect(_ name: String) throws(DeployError) -> (operations: [OperationView], replicas: Int)
    {
        (try runningOperations(), try calls.facts().node(name)?.replicas ?? 0)
    }

    func startDrain(_ name: String) throws(DeployError) -> Result<OperationView?, DeployError> {
        let reply = try calls.reply("drain", [name], flags: ["--no-wait"])
        return reply.status == 0 ? .success(nil) : .failure(reply.error)
    }

    func follow(drainOf name: String, _ step: () throws(DeployError) -> DrainWait?)
        throws(DeployError)
    {
        try progress.wait(atMost: Self.drainTime) { () throws(DeployError) in try step()?.text }
    }

    /// Progress messages are dropped, because the step of the plan already says what is happening.
    func log(_ message: String) {}
    func warn(_ message: String) { progress.record(message) }
}

extension DeployError: DecommissionFailure {
    public init(failed message: String) { self.init(.failed, message) }

    public var isRefusal: Bool { kind == .refused }
}
