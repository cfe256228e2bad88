// Lists the daemons and their addresses for `HostCheck`.

import AdminAPI
import ControllerCore
import HealthCore
import ShardCore

extension ClusterViews {
    func hostFindings(_ inputs: HealthInputs, given findings: [Finding]) -> [Finding] {
        HostCheck.findings(hostMembers(inputs), given: findings)
    }

    private func hostMembers(_ inputs: HealthInputs) -> [HostCheck.Member] {
        var members = currentNodes.filter { $0.isLive || !isDecommissioned($0) }.map {
            HostCheck.Member(.node($0.record.name), at: $0.record.rpcAddress, isUp: $0.isLive)
        }
        members += controller.routers.all.filter { $0.state != .stopped }.map {
            HostCheck.Member(.router($0.identity.name), at: $0.identity.resp, isUp: $0.state == .up)
        }
        // A single controller may list a wildcard address, which would leave its own host without a running daemon.
        members += inputs.controllers.map {
            HostCheck.Member(
                .controller($0.name), at: $0.acting ? inputs.address : $0.rpc, isUp: $0.reachable)
        }
        return members
    }
}
