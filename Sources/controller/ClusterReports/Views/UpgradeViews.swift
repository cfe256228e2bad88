// The progress of a format upgrade, as operators see it.

import AdminAPI
import ControllerCore
import KVBase

extension ClusterViews {
    public func upgrade(acting: String) -> UpgradeView {
        let rise = controller.rise
        return UpgradeView(
            summary: upgradeSummary, level: rise.level.rawValue,
            next: Nullable(rise.target?.rawValue),
            phase: rise.phase(isHeld: controller.isRiseHeld).rawValue,
            risesAt: Nullable(controller.risesAt),
            daemons: controller.daemons.map { daemon in
                UpgradeView.Daemon(
                    name: daemon.name, kind: "\(daemon.kind)",
                    // The first release does not say its version.
                    version: Nullable(
                        daemon.levels.map { _ in daemon.version.isEmpty ? "0.1" : daemon.version }),
                    lowest: Nullable(daemon.levels?.lowest),
                    highest: Nullable(daemon.levels?.highest), up: daemon.isUp,
                    acting: daemon.kind == .controller && daemon.name == acting,
                    obstacle: Nullable(rise.obstacle(daemon)))
            })
    }

    /// A line for `status` about a running upgrade, or nil if there is none.
    public var upgradeNews: String? {
        switch controller.rise.phase(isHeld: controller.isRiseHeld) {
        case .done, .held: nil
        case .mixed, .waiting, .closing: upgradeSummary
        }
    }

    private var upgradeSummary: String {
        let rise = controller.rise
        let level = rise.level.rawValue
        guard let next = rise.target?.rawValue else {
            return "cluster format version \(level) (the latest that this controller supports)"
        }
        let rest: String
        switch rise.phase(isHeld: controller.isRiseHeld) {
        case .done, .held: rest = "the upgrade is on hold"
        case .closing: rest = "version \(next) will be finalized once every disk has recorded it"
        case .waiting:
            let (left, isOver) = (controller.risesAt ?? 0).subtractingReportingOverflow(wallClock)
            let minutes = left / 60_000 + 1
            rest =
                "version \(next) will be finalized "
                + (isOver
                    ? "once all daemons are running"
                    : minutes > 120 ? "in \(minutes / 60) h" : "in \(minutes) min")
        case .mixed:
            let daemons = controller.daemons
            let ready = daemons.count { ($0.levels?.highest ?? 0) >= next }
            rest = "\(ready) of \(daemons.count) daemons support version \(next)"
        }
        return "cluster format version \(level); \(rest)"
    }
}
