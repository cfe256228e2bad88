// Findings about gaps in a deployment that would otherwise go unnoticed until a failure.

/// Applies only to clusters on several machines; a single machine is treated as a trial.
struct DeploymentFindings {
    var machines: Int
    var routers: Int
    /// Of the nodes.
    var zones: Set<String>
    var isBackedUp: Bool
    var hasDataBackup: Bool

    private static let enableBoth = "set backup.destination on every node and controller"

    var findings: [FindingView] {
        guard machines > 1 else { return [] }
        var findings: [FindingView] = []
        if routers == 1 {
            findings.append(
                FindingView(
                    code: "RK005", severity: "notice",
                    text: "there is only one router: clients cannot connect while it is down",
                    advice: "start another one on another machine, and give clients both addresses")
            )
        }
        if zones == [""] {
            findings.append(
                FindingView(
                    code: "RK033", severity: "notice",
                    text:
                        "no node has a zone set: all replicas of a group may share a rack",
                    advice:
                        "set zone in the settings of every node; use the same zone if they share one failure domain"
                ))
        }
        if !isBackedUp {
            findings.append(
                FindingView(
                    code: "RK067", severity: "notice", text: "the metadata is not backed up",
                    advice: hasDataBackup
                        ? "set backup.to in the settings of every controller" : Self.enableBoth))
        }
        if !hasDataBackup {
            findings.append(
                FindingView(
                    code: "RK068", severity: "notice",
                    text:
                        "records are not backed up: a dropped table or a lost site cannot be restored",
                    advice: Self.enableBoth + (isBackedUp ? "; it replaces backup.to" : "")))
        }
        return findings
    }
}
