/// Finds missing routers, zones and backups. It applies only to clusters on several machines,
/// because a single machine is treated as a trial.
public struct DeploymentFindings {
    private let machines: Int
    private let routers: Int
    private let zones: Set<String>
    private let isBackedUp: Bool
    private let hasDataBackup: Bool

    public init(
        machines: Int, routers: Int, zones: Set<String>, isBackedUp: Bool, hasDataBackup: Bool
    ) {
        self.machines = machines
        self.routers = routers
        self.zones = zones
        self.isBackedUp = isBackedUp
        self.hasDataBackup = hasDataBackup
    }

    private static let enableBoth = "set backup.destination on every node and controller"

    public var findings: [Finding] {
        guard machines > 1 else { return [] }
        var findings: [Finding] = []
        if routers == 1 {
            findings.append(
                Finding(
                    .singleRouter, .caution,
                    text: "there is only one router: clients cannot connect while it is down",
                    advice: "start another one on another machine, and give clients both addresses")
            )
        }
        if zones == [""] {
            findings.append(
                Finding(
                    .noZones, .notice,
                    text: "no node has a zone set: all replicas of a group may share a rack",
                    advice:
                        "set zone in the settings of every node; use the same zone if they share one failure domain"
                ))
        }
        if !isBackedUp {
            findings.append(
                Finding(
                    .noMetadataBackup, .notice,
                    text: "the metadata has no backup outside the cluster",
                    advice: hasDataBackup
                        ? "set backup.to in the settings of every controller" : Self.enableBoth))
        }
        if !hasDataBackup {
            findings.append(
                Finding(
                    .noDataBackup, .notice,
                    text:
                        "records are not backed up: a dropped table or a lost site cannot be restored",
                    advice: Self.enableBoth + (isBackedUp ? "; it replaces backup.to" : "")))
        }
        return findings
    }
}
