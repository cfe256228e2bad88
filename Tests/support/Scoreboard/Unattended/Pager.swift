// Decides which pages the shipped alert rules would send, and which of them needed nobody.

struct Pager: Equatable {
    /// The alerts of severity `critical` that the simulated faults can raise, with their `for` periods in seconds.
    /// A test compares them with `dashboards/prometheus/alerts`.
    enum Alert: String, CaseIterable {
        /// Stands for every critical finding of the health model.
        case shardsUnavailable = "KVShardsUnavailable"
        case diskLow = "KVDiskLow"
        case errorBudget = "KVErrorBudgetFast"

        var pendingSeconds: Int {
            switch self {
            case .shardsUnavailable, .diskLow: 60
            case .errorBudget: 120
            }
        }
    }

    struct Condition: Hashable {
        var alert: Alert
        /// A node, or the code of a finding.
        var subject = ""
    }

    struct Page: Equatable {
        var condition: Condition
        var second: Int
        var isResolved = false
        /// The trouble ended although no machine or link had recovered, so the controller has fixed it.
        var isNeedless = false
    }

    private struct Totals: Equatable {
        var second: Int
        var requests: Double
        var errors: Double
    }

    /// Twice the interval at which Prometheus evaluates the rules.
    static let intervalSeconds = 30
    private static let freeShareMin = 0.08
    private static let errorRatioMax = 14.4 * 0.001
    private static let errorWindows = [3_600, 300]
    /// A recovery explains the end of an alert for this long, which covers the shorter window of errors.
    private static let recoverySeconds = 420

    private(set) var pages: [Page] = []
    /// For look-up only.
    private var pendingSince: [Condition: Int] = [:]
    private var totals: [Totals] = []

    /// `criticalFindings` holds their codes. `recoveredAt` is when a node or link last recovered, or a spare arrived.
    mutating func evaluate(
        at second: Int, criticalFindings: [String], _ nodes: [NodeState],
        _ clients: ClientLedger, recoveredAt: Int?
    ) {
        var conditions = criticalFindings.map { Condition(alert: .shardsUnavailable, subject: $0) }
        for (number, node) in nodes.enumerated() {
            if node.fault?.isPermanent != true,
                node.freeBytes < Self.freeShareMin * node.totalBytes
            {
                conditions.append(Condition(alert: .diskLow, subject: "node-\(number)"))
            }
        }
        let now = Totals(second: second, requests: clients.requests, errors: clients.errors)
        // The rule stays silent about errors for which an outage or a full disk has paged.
        let isExplained = pages.contains {
            !$0.isResolved && [.shardsUnavailable, .diskLow].contains($0.condition.alert)
        }
        if burnsErrorBudget(now), !isExplained { conditions.append(Condition(alert: .errorBudget)) }
        update(conditions, at: second, recoveredAt: recoveredAt)
    }

    private mutating func burnsErrorBudget(_ now: Totals) -> Bool {
        totals.append(now)
        totals.removeFirst(totals.lastIndex { now.second - $0.second >= Self.errorWindows[0] } ?? 0)
        return Self.errorWindows.allSatisfy { window in
            let start = totals.last { now.second - $0.second >= window } ?? totals[0]
            return now.errors - start.errors > Self.errorRatioMax * (now.requests - start.requests)
        }
    }

    private mutating func update(_ conditions: [Condition], at second: Int, recoveredAt: Int?) {
        for index in pages.indices
        where !pages[index].isResolved && !conditions.contains(pages[index].condition) {
            pages[index].isResolved = true
            pages[index].isNeedless = recoveredAt.map { second - $0 > Self.recoverySeconds } ?? true
        }
        let before = pendingSince
        pendingSince = [:]
        for condition in conditions {
            let since = before[condition] ?? second
            pendingSince[condition] = since
            if second - since >= condition.alert.pendingSeconds,
                !pages.contains(where: { $0.condition == condition && !$0.isResolved })
            {
                pages.append(Page(condition: condition, second: second))
            }
        }
    }
}
