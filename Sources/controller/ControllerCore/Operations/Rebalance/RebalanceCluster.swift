import BalanceCore
import KVBase
import ShardCore

extension ClusterRecords: RebalanceCluster {
    var isBalancerBusy: Bool { balancer.isTakingSteps }

    func requestRate(of group: GroupID) -> UInt64 { loads.operations(of: group) }

    /// The balance according to the latest reports.
    public var balance: ClusterBalance {
        var balances = SortedRecords<NodeID, NodeBalance>()
        for node in nodes.elements where !node.groups.isEmpty || node.isEligible {
            balances.set(
                NodeBalance(
                    node: node.record.id, weight: node.weight, replicas: node.replicas,
                    leaders: node.leaders, operations: 0, bytes: 0), for: node.record.id)
        }
        var forecasts: [GroupForecast] = []
        for group in groups.elements {
            let id = group.record.id
            let forecast = GroupForecast(
                group: id, operations: loads.operations(of: id), bytes: shards.bytes(in: id),
                shards: shards.count(in: id))
            forecasts.append(forecast)
            for placement in group.record.placements {
                balances.update(placement.node) { node in
                    node.bytes += forecast.bytes
                    if placement.node == group.leader.node {
                        node.operations += forecast.operations
                    }
                }
            }
        }
        return ClusterBalance(nodes: Array(balances.elements), groups: forecasts)
    }

    func nextRebalanceStep(_ limits: RebalanceLimits, isSettled: Bool, balancesLoad: Bool)
        -> RebalanceStep?
    {
        rebalancePlanner.nextRebalanceStep(limits, isSettled: isSettled, balancesLoad: balancesLoad)
    }

    func forecastRebalance(_ limits: RebalanceLimits, now: Instant) -> RebalancePlan {
        rebalancePlanner.forecastRebalance(limits, now: now)
    }
}
