// The results of an unattended run, and the targets that they must meet.

import KVBase

public struct UnattendedReport: Equatable, CustomStringConvertible {
    enum Measure: String, CaseIterable {
        case space = "writes refused despite room"
        case repair = "repair time / allowed"
        case reboots = "bytes copied for reboots"
        case pages = "needless pages"
        case bytes = "bytes moved / minimum"
    }

    private static let needlessShareMax = 0.1

    let nodes: Int
    let days: Int
    let seed: UInt64
    let incidents: [Incident]
    var clients = ClientLedger()
    var redundancy = RedundancyLedger()
    var copies = CopyLedger()
    var pager = Pager()
    var longestOutage = Nanoseconds.zero
    var steps = 0
    /// At the end of the run.
    var fill = 0.0
    var groups = 0
    var shards = 0
    /// Why the simulation stopped early.
    var failure: String?

    var needlessPages: [Pager.Page] { pager.pages.filter(\.isNeedless) }
    var misses: [Measure] { Measure.allCases.filter { !judge($0).isMet } }
    public var meetsTargets: Bool { failure == nil && misses.isEmpty }

    /// Repeats the run and shows its decisions.
    public var command: String {
        "kvsim unattended --nodes \(nodes) --days \(days) --seed \(seed) --trace"
    }

    private func judge(_ measure: Measure) -> (result: String, target: String, isMet: Bool) {
        switch measure {
        case .space:
            return ("\(Int(clients.refusedDespiteRoom))", "0", clients.refusedDespiteRoom == 0)
        case .repair:
            let ratio = redundancy.worst?.ratio ?? 0
            return (decimal(ratio), "1", ratio <= 1)
        case .reboots:
            return (
                Self.size(copies.missedInReboots + copies.copiedForReboots),
                Self.size(copies.missedInReboots), copies.copiedForReboots == 0
            )
        case .pages:
            let (needless, all) = (needlessPages.count, pager.pages.count)
            return (
                "\(needless) of \(all)", "1 in 10",
                Double(needless) <= Self.needlessShareMax * Double(all)
            )
        case .bytes:
            return (
                copies.minimum > 0 ? decimal(copies.moved / copies.minimum) : "-",
                "\(Int(Target.movedBytes))",
                copies.moved <= Target.movedBytes * copies.minimum
            )
        }
    }

    // MARK: Text

    public var description: String {
        let title = "\(nodes) nodes, \(days) days, seed \(seed)"
        if let failure { return "\(title): the simulation stopped: \(failure)" }
        let table = Measure.allCases.map { measure in
            let (result, target, isMet) = judge(measure)
            return Self.row(measure.rawValue, result, target) + (isMet ? "" : "  MISSED")
        }
        let lines =
            figures.map { Self.pad($0.name, to: 18) + $0.text } + [
                Self.row("measure", "result", "at most")
            ] + table
        return ([title] + lines.map { "  " + $0 }).joined(separator: "\n")
    }

    private var figures: [(name: String, text: String)] {
        let counts = Incident.Kind.allCases.map { kind in
            "\(kind.plural) \(incidents.count { $0.kind == kind })"
        }
        let causes = copies.movedByCause.sorted { ($1.value, $0.key) < ($0.value, $1.key) }
            .map { "\($0.key) \(Self.size($0.value))" }
        let pages = pager.pages.map {
            [
                $0.condition.alert.rawValue, $0.condition.subject, "at \($0.second) s",
                $0.isNeedless ? "(needless)" : "",
            ]
            .filter { !$0.isEmpty }.joined(separator: " ")
        }
        let worstGap = redundancy.worst.map {
            "group \($0.group) on node-\($0.node) at \($0.start) s: \(Int($0.repairable)) s of "
                + "\(Int($0.allowed)) s"
        }
        let (rebuild, oneDisk) = (redundancy.rebuildSeconds, redundancy.oneDiskSeconds)
        let deaths =
            oneDisk > 0
            ? "repaired in \(Self.hours(Int(rebuild))), \(decimal(rebuild / oneDisk)) of one disk's time"
            : "none"
        let errors = [
            "\(Int(clients.errors)) of \(Int(clients.requests)) requests: \(Int(clients.unavailable)) unavailable",
            "\(Int(clients.timedOut)) timed out", "\(Int(clients.refused)) refused",
            "longest failover \(longestOutage.millisecondsRoundedUp) ms",
        ]
        let lacking = [
            "\(Self.hours(redundancy.clusterSeconds)) in any group",
            "\(Self.hours(redundancy.groupSeconds)) summed over groups",
            "longest \(Self.hours(redundancy.longestSeconds))",
        ]
        let minimum =
            "\(Self.size(copies.minimum)): failures \(Self.size(copies.minimumForFailures)), "
            + "hot spots \(Self.size(copies.minimumForLoad))"
        return [
            ("incidents", Self.list(counts)),
            (
                "at the end",
                "\(groups) groups, \(shards) shards, disks \(Int(fill * 100)) % full, \(steps) steps"
            ),
            ("client errors", Self.list(errors)), ("under-replicated", Self.list(lacking)),
            ("slowest repair", worstGap ?? "none"), ("dead nodes", deaths),
            ("bytes moved", "\(Self.size(copies.moved)): \(Self.list(causes))"),
            ("minimum", minimum),
            ("during reboots", "copies of \(Self.size(copies.begunDuringReboots)) began"),
            ("pages", Self.list(pages)),
        ]
    }

    private static func row(_ measure: String, _ result: String, _ target: String) -> String {
        pad(measure, to: 30) + pad(result, to: 12) + target
    }

    private static func pad(_ text: String, to width: Int) -> String {
        text + String(repeating: " ", count: max(1, width - text.count))
    }

    private static func list(_ items: [String]) -> String {
        items.isEmpty ? "none" : items.joined(separator: ", ")
    }

    private static func size(_ bytes: Double) -> String { "\(decimal(bytes / 1e9)) GB" }
    private static func hours(_ seconds: Int) -> String { "\(decimal(Double(seconds) / 3_600)) h" }
}
