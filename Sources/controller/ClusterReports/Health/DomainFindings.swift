// The finding about groups that depend on a single zone or host.

import ControllerCore
import HealthCore

extension Finding {
    init(_ risk: DomainRisk) {
        let kind = risk.domain.kind.rawValue
        self.init(
            .domainMajority, HealthPolicy.domainMajority(isAvoidable: risk.isAvoidable),
            about: [Subject(risk.domain.kind == .zone ? .zone : .host, risk.domain.name)],
            related: risk.groups.map(Subject.group),
            text: "\(risk.domain.description) holds a majority of the replicas of "
                + "\(risk.groupList): there is no quorum without it",
            advice: risk.isAvoidable
                ? "bring back or add a node \(risk.domain.kind == .zone ? "in" : "on") another \(kind) if none is free, then: "
                    + "kvctl cluster rebalance; to use a spare or a node that has its share: "
                    + "kvctl replace --group GROUP --replica NODE --with OTHER"
                : "no layout of these nodes avoids that: add nodes, so that at least three \(kind)s share the replicas"
        )
    }
}

extension ClusterViews {
    var domains: FailureDomains { FailureDomains(controller.nodes) }

    func domainFindings() -> [Finding] {
        domains.risks(in: controller.groups).map { Finding($0) }
    }
}
