import BalanceCore
import ControllerCore
import Metrics
import ShardCore
import Synchronization

/// The metrics of how evenly load and replicas are spread, and how well the controller predicts its own steps.
final class BalanceMetrics: Sendable {
    private static let verdicts = DecisionCheck.Verdict.allCases.filter { $0 != .pending }

    private struct State {
        var costs: [MetricSample] = []
        var imbalance: [MetricSample] = []
        var risks: [MetricSample] = []
        /// The core's count of balancing predictions with each verdict at the last update, in the order of `verdicts`.
        var checks = BalanceMetrics.verdicts.map { _ in TermTotal() }
    }

    private let state = Mutex(State())
    private let overloaded: Gauge
    private let budget: Gauge
    private let budgetUsed: Gauge
    /// The counters of balancing predictions that were checked against the measured load, in the order of `verdicts`.
    private let checks: [Counter]

    init(_ registry: MetricsRegistry, shownBy active: MetricsSwitch) {
        overloaded = registry.gauge(
            "kvcontroller_nodes_overloaded",
            "Overloaded nodes whose load cannot be reduced by rebalancing.",
            shownBy: active)
        budget = registry.gauge(
            "kvcontroller_balance_budget_bytes", "Bytes that balancing may copy per hour.",
            shownBy: active)
        budgetUsed = registry.gauge(
            "kvcontroller_balance_budget_used_bytes", "Bytes used of the hourly balancing budget.",
            shownBy: active)
        checks = Self.verdicts.map {
            registry.counter(
                "kvcontroller_decision_checks_total",
                "Load balancing predictions that were checked against the measured load.",
                MetricLabel("verdict", "\($0)"))
        }
        registry.collector(
            "kvcontroller_node_cost_cores", .gauge,
            "Estimated CPU cost of a node's requests, as leader and as follower."
        ) { [self] in active.isOn ? state.withLock { $0.costs } : [] }
        registry.collector(
            "kvcontroller_imbalance_ratio", .gauge,
            "Load imbalance: the busiest node's CPU cost per unit of weight, divided by the cluster average."
        ) { [self] in active.isOn ? state.withLock { $0.imbalance } : [] }
        registry.collector(
            "kvcontroller_groups_domain_majority", .gauge,
            "Groups that would lose quorum if one zone or host failed."
        ) { [self] in active.isOn ? state.withLock { $0.risks } : [] }
    }

    func update(_ controller: Controller) {
        let balancer = controller.balancer
        overloaded.set(Int64(controller.overloads.count))
        budget.set(Int64(clamping: controller.balanceBudget))
        budgetUsed.set(Int64(balancer.budgetUsed))
        // The balancer has no costs for spare nodes, and rarely examines an idle cluster.
        let known = Dictionary(balancer.nodeLoads.map { ($0.id, $0.cost) }, uniquingKeysWith: max)
        let costs = controller.nodes.elements.map { node in
            MetricSample(
                labels: [MetricLabel("node", node.record.name)],
                value: Double(known[node.record.id] ?? 0) / 1e6)
        }
        let risks = Self.samples(of: FailureDomains(controller.nodes).risks(in: controller.groups))
        state.withLock { state in
            (state.costs, state.risks) = (costs, risks)
            state.imbalance = [MetricSample(value: Double(balancer.imbalance) / 1e3)]
            for (index, verdict) in Self.verdicts.enumerated() {
                let total = controller.checkCount(verdict)
                checks[index].increment(by: state.checks[index].advance(to: total, in: controller))
            }
        }
    }

    private static func samples(of risks: [DomainRisk]) -> [MetricSample] {
        FailureDomain.Kind.allCases.flatMap { kind in
            [true, false].map { isAvoidable in
                let own = risks.filter { $0.domain.kind == kind && $0.isAvoidable == isAvoidable }
                return MetricSample(
                    labels: [
                        MetricLabel("domain", kind.rawValue),
                        MetricLabel("avoidable", "\(isAvoidable)"),
                    ], value: Double(Set(own.flatMap(\.groups)).count))
            }
        }
    }
}
