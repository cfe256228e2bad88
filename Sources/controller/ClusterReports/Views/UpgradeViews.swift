// The progress of a format upgrade, as operators see it.

import AdminAPI
import ControllerCore
import KVBase

extension ClusterViews {
    public func upgrade(activeController: String) -> UpgradeView {
        let formatUpgrade = controller.formatUpgrade
        return UpgradeView(
            summary: upgradeSummary, level: formatUpgrade.formatVersion.rawValue,
            next: Nullable(formatUpgrade.target?.rawValue),
            phase: formatUpgrade.phase(isHeld: controller.isUpgradeHeld).rawValue,
            finalizesAt: Nullable(controller.finalizesAt),
            daemons: controller.daemons.map { daemon in
                UpgradeView.Daemon(
                    name: daemon.name, kind: "\(daemon.kind)",
                    version: Nullable(daemon.formatVersions.map { _ in daemon.version }),
                    lowest: Nullable(daemon.formatVersions?.lowest),
                    highest: Nullable(daemon.formatVersions?.highest), up: daemon.isUp,
                    isActive: daemon.kind == .controller && daemon.name == activeController,
                    obstacle: Nullable(formatUpgrade.obstacle(daemon)))
            })
    }

    /// The line that `kvctl status` shows about a format upgrade in progress; nil if none is running or it is on hold.
    public var upgradeStatusLine: String? {
        switch controller.formatUpgrade.phase(isHeld: controller.isUpgradeHeld) {
        case .done, .held: nil
        case .mixed, .waiting, .closing: upgradeSummary
        }
    }

    private var upgradeSummary: String {
        let formatUpgrade = controller.formatUpgrade
        let level = formatUpgrade.formatVersion.rawValue
        guard let next = formatUpgrade.target?.rawValue else {
            return "cluster format version \(level) (the latest that this controller supports)"
        }
        let rest: String
        switch formatUpgrade.phase(isHeld: controller.isUpgradeHeld) {
        case .done, .held: rest = "the upgrade is on hold"
        case .closing: rest = "version \(next) will be finalized once every disk has recorded it"
        case .waiting:
            let (left, isOver) = (controller.finalizesAt ?? 0).subtractingReportingOverflow(
                wallClock)
            let minutes = left / 60_000 + 1
            rest =
                "version \(next) will be finalized "
                + (isOver
                    ? "once all daemons are running"
                    : minutes > 120 ? "in \(minutes / 60) h" : "in \(minutes) min")
        case .mixed:
            let daemons = controller.daemons
            let ready = daemons.count { ($0.formatVersions?.highest ?? 0) >= next }
            rest = "\(ready) of \(daemons.count) daemons support version \(next)"
        }
        return "cluster format version \(level); \(rest)"
    }
}
