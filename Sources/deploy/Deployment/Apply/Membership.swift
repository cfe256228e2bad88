// Adds and removes members of a cluster, with commands that release 0.3 has too.

import AdminAPI
import DeployCore
import KVBase
import Threads

/// Long operations are polled: a command that waited on a host would hold that host's lock after
/// the operator has interrupted the run.
struct Membership {
    /// Outlasts an election, the detection of a stopped daemon, and a new cluster's format upgrade.
    private static let patience = Nanoseconds.seconds(30)
    private static let drainTime = Nanoseconds.seconds(86_400)
    private static let defaultWeight = 10
    /// Exit codes of kvctl. Release 0.3 answers a command that it lacks with `usage`.
    private static let (usage, refused) = (2, 7)

    private let calls: ClusterCalls
    private let progress: HostProgress

    init(_ calls: ClusterCalls, _ progress: HostProgress) {
        (self.calls, self.progress) = (calls, progress)
    }

    /// Repeats a call until it succeeds, or until `isDone` shows that an earlier attempt did.
    @discardableResult
    func call(
        _ command: String, _ arguments: [String] = [], flags: [String] = [], input: Bytes = [],
        isDone: (ClusterCalls.Reply) throws(DeployError) -> Bool = { _ in false }
    ) throws(DeployError) -> JSONValue {
        var last: ClusterCalls.Reply?
        do throws(DeployError) {
            try progress.wait(atMost: Self.patience) { () throws(DeployError) in
                let reply = try calls.reply(command, arguments, flags: flags, input: input)
                last = reply
                if reply.status == 0 { return nil }
                if try isDone(reply) { return nil }
                guard reply.status != Self.usage else { throw reply.error }
                return reply.message
            }
        } catch {
            throw error.kind == .timeout ? last?.error ?? error : error
        }
        return last?.json ?? .null
    }

    func addController(_ name: String, at address: String) throws(DeployError) {
        try call("controller add", [name, address]) { (_) throws(DeployError) in
            try calls.facts().controller(name)?.isMember == true
        }
    }

    func remove(_ role: DaemonRole, _ name: String) throws(DeployError) {
        try call("\(role) remove", [name], flags: role == .node ? ["--yes"] : []) {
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

    /// Throws if the other nodes cannot take the replicas. With release 0.3, only the drain finds out.
    func checkDecommission(_ names: [String]) throws(DeployError) {
        let reply = try calls.reply("node decommission", names, flags: ["--dry-run"])
        if reply.status == Self.refused { throw reply.error }
    }

    func decommission(_ names: [String]) throws(DeployError) {
        let nodes = try calls.facts().nodes.filter { names.contains($0.name) }
        guard !nodes.isEmpty else { return }
        try call("node decommission", nodes.map(\.name), flags: ["--dry-run"]) {
            $0.status == Self.usage
        }
        // None of them may receive the replicas of another.
        for node in nodes {
            if node.weight > 0 { try call("node weight", [node.name, "0"]) }
            if node.state == "spare" { try setSpare(node.name, false) }
        }
        // The groups of a dead node lack redundancy already.
        for node in nodes.filter({ !$0.isLive }) + nodes.filter(\.isLive) { try drain(node.name) }
    }

    func recommission(_ name: String) throws(DeployError) {
        for operation in try runningOperations()
        where operation.kind == "drain" && operation.from == name {
            try call("ops cancel", ["\(operation.id)"]) { $0.status == Self.refused }
        }
        guard let node = try calls.facts().node(name) else { return }
        if node.weight == 0 { try call("node weight", [name, "\(Self.defaultWeight)"]) }
        try call("drain", [name], flags: ["--end"]) { (_) throws(DeployError) in
            try calls.facts().node(name)?.state != "draining"
        }
    }

    func setSpare(_ name: String, _ isSpare: Bool) throws(DeployError) {
        if isSpare {
            try checkDecommission([name])
            try drain(name)
        }
        try call("node spare", [name], flags: isSpare ? [] : ["--end"]) { (_) throws(DeployError) in
            try (calls.facts().node(name)?.state == "spare") == isSpare
        }
    }

    private func drain(_ name: String) throws(DeployError) {
        var attemptsLeft = 15
        try progress.wait(atMost: Self.drainTime) { () throws(DeployError) in
            let running = try runningOperations()
            let own = running.first { $0.from == name || $0.to == name }
            let replicas = try calls.facts().node(name)?.replicas ?? 0
            if let own {
                return "\(name): \(replicas) replicas left, operation \(own.id) at \(own.percent) %"
            }
            guard replicas > 0 else { return nil }
            let reply = try calls.reply("drain", [name], flags: ["--no-wait"])
            // Another operation on one of its groups postpones a drain.
            if reply.status == 0 || running.isEmpty { attemptsLeft -= 1 }
            guard attemptsLeft > 0 else {
                throw reply.status == 0
                    ? DeployError(.failed, "draining \(name) keeps failing; see: kvctl ops list")
                    : DeployError(.refused, reply.message)
            }
            return reply.status == 0 ? "draining \(name)" : reply.message
        }
    }

    private func runningOperations() throws(DeployError) -> [OperationView] {
        try calls.view("ops list", as: OperationsView.self).operations.filter {
            !$0.finished && $0.step != "proposed"
        }
    }
}
