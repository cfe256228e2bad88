// Findings from the active controller's own connections, settings and backups.

import ControllerCore
import EventLoop
import HealthCore
import KVBase
import ShardCore
import Trust

extension ControllerServer {
    func ownFindings() -> [Finding] {
        [
            backupFinding(), dataBackupFinding(), dataBackupGapFinding(),
            stalenessFinding(), clusterBindingFinding(),
        ].compactMap(\.self)
            + (controller.map { views(of: $0).securityFindings(canSign: signer != nil) } ?? [])
            + controllerFindings() + (quorum?.strayFindings(now: loop.now) ?? []) + clockFindings()
            + (deployment?.findings ?? [])
            + keyring.persistent.map { .refused(.host($0.host), $0.reason) }
    }

    private func clusterBindingFinding() -> Finding? {
        guard keyring.credentials.settings.acceptsOtherClusters else { return nil }
        return Finding(
            .foreignCertificates, .notice,
            text:
                "certificates that your CA issued for other clusters are accepted here, also as admins",
            advice:
                "issue certificates with OU=NAME, then set security.cluster = NAME on every daemon")
    }

    private var deployment: DeploymentFindings? {
        controller.map { controller in
            DeploymentFindings(
                machines: controller.machineCount, routers: routers.count,
                zones: Set(controller.nodes.elements.map(\.record.zone)),
                // Who runs etcd backs that up.
                isBackedUp: backup != nil || quorum == nil,
                // A backup that only some daemons have is reported as RK064 or RK065.
                hasDataBackup: dataBackup != nil || controller.hasDataBackup)
        }
    }
}
