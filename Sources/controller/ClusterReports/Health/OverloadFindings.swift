// Findings about load that the rules have not relieved, with what prevents it.

import BalanceCore
import ControllerCore
import HealthCore
import KVBase
import ShardCore

extension Finding {
    /// Reports an overloaded node. It is only a notice, because requests are still served, and a
    /// benchmark or an import must not make a cluster unhealthy.
    init(
        _ overload: Overload, on node: String, vitals: NodeVitals? = nil, now: Instant,
        explanation: (cause: String, advice: String)? = nil
    ) {
        let (cause, advice) = explanation ?? overload.obstacle.explanation(on: node, now: now)
        let denial = vitals?.denial
        self.init(
            .nodeOverloaded, .notice, about: [.node(node)],
            text:
                "\(node) has been overloaded for \((now - overload.since).count / 1_000_000_000) s, at "
                + "\(DecisionCheck.ratio(overload.node.imbalance)) times its share of the load and "
                + "\((overload.utilization + 5) / 10) % of its CPU: \(cause)"
                + (denial.map { "; \($0.cause)" } ?? ""),
            advice: denial.map { "\($0.advice); otherwise \(advice)" } ?? advice)
        age = now - overload.since
    }

    init(_ hot: HotGroup) {
        self.init(
            .groupHot, .notice, about: [.group(hot.group)],
            text:
                "group \(hot.group) stays above split.rate (\(hot.limit)) with \(hot.rate) requests/s"
                + (hot.obstacle.map { ": \($0)" } ?? ""),
            advice:
                "raise split.rate if its nodes have capacity, or see: kvctl cluster why group \(hot.group)"
        )
    }
}

extension ClusterViews {
    func overloadFindings() -> [Finding] {
        let overloaded = controller.overloads.map { overload in
            let shard: ShardID? =
                if case .transactions(let id) = overload.obstacle { id } else { nil }
            return Finding(
                overload, on: nodeName(overload.node.id),
                vitals: controller.nodes[overload.node.id]?.vitals, now: now,
                explanation: shard.flatMap(explanation(ofColocated:)))
        }
        return overloaded + controller.hotGroups.map { Finding($0) }
    }
}

extension NodeVitals {
    /// What withholds CPU from the node, or nil if it mostly gets what it asks for.
    fileprivate var denial: (cause: String, advice: String)? {
        if isQuotaExhausted {
            return (
                "its CPU quota is exhausted \(throttled / 10) % of the time, and the node itself uses "
                    + "\(quotaUse / 10) % of that quota",
                "raise the CPU quota of its service, slice or container"
            )
        }
        guard waiting > cpu else { return nil }
        return (
            "it waits for a processor \(waiting / 10) % of the time, and runs \(cpu / 10) %",
            "look for a CPU limit or competing processes on its host"
        )
    }
}

extension Obstacle {
    fileprivate func explanation(on node: String, now: Instant) -> (cause: String, advice: String) {
        let limit = "limit its clients with kvctl quota set"
        return switch self {
        case .hotKey(let shard, let share):
            (
                "one key has \((share + 5) / 10) % of the load of shard \(shard)",
                "find it with kvctl load top; cache it, spread it over several keys, or \(limit)"
            )
        case .sequentialKeys(let shard):
            (
                "the keys of shard \(shard) are accessed in order, so no split divides the load",
                "give the keys a varying prefix, or use a table created with --partition hash"
            )
        case .keyspace(let shard):
            (
                "shard \(shard) belongs to a Redis database that is not split automatically",
                "see what splitting it would cost: kvctl debug runbook RK054"
            )
        case .transactions(let shard):
            (
                "the table of shard \(shard) is kept together because it serves multi-record transactions",
                "if its clients can do without MULTI/EXEC, remove that and run kvctl split; otherwise \(limit)"
            )
        case .held(let shard):
            (
                "shard \(shard) changed recently, or an operator stopped work on it",
                "wait for split.quiet or hold.cancel, or: kvctl shard move \(shard)"
            )
        case .indivisible(let shard):
            (
                "no known split point divides the load of shard \(shard)",
                "see kvctl load who; split the shard at a key of your choice, or \(limit)"
            )
        case .splitRate:
            ("split.rate decides when its shards are split", "lower or reset split.rate")
        case .sharedHost:
            (
                "all nodes run on one host, where spreading writes over more groups would slow them down",
                "add nodes on other hosts; to spread the writes anyway: kvctl cluster rebalance"
            )
        case .inProgress:
            (
                "load balancing is in progress",
                "follow it with: " + Shell.kvctl("cluster why node", node)
            )
        case .budget:
            (
                "the hourly budget for moving data is too small for the next rebalancing step",
                "raise balance.budget, or: kvctl cluster rebalance"
            )
        case .backoff(let until):
            (
                "earlier steps helped less than predicted, so balancing pauses for another "
                    + "\((max(until, now) - now).count / 1_000_000_000) s",
                "see the measurements in kvctl cluster why; to try again now: kvctl cluster rebalance"
            )
        case .modeOff:
            (
                "the automatic rule that would reduce its load is off",
                "set split.hot and rebalance to auto"
            )
        case .awaitingApproval:
            (
                "a proposed operation is waiting for operator approval",
                "kvctl ops list, then: kvctl ops apply OPERATION"
            )
        case .refused(let message):
            (
                "the next step was refused: \(message)",
                "see: " + Shell.kvctl("cluster why node", node)
            )
        case .noEligibleNode:
            (
                "no other node can take its load",
                "check states, weights, zones and free space with kvctl node list, or add a node"
            )
        case .allNodesBusy: ("all nodes are busy", "add nodes, or \(limit)")
        }
    }
}
