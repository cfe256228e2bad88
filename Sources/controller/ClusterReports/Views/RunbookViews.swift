// A runbook applied to the current cluster: urgency, diagnosis with actual names, and step
// progress.

import AdminAPI
import ControllerCore
import HealthCore
import KVBase
import ShardCore

/// The active findings or alerts of one code, and the objects that they concern.
public struct AlertState: Sendable {
    typealias Case = RunbookView.Case

    /// The kinds of subjects that runbook commands have placeholders for.
    static let placeholderKinds = ["table", "group", "node", "shard", "operation"]

    /// The names to substitute for the runbook's placeholders, by kind of object.
    var names: [String: String]
    /// The active findings and alerts of this code that concern the objects in `names`.
    var cases: [Case]
    /// For each active finding or alert, the entries of `names` that it concerns. An alert that the event log has not
    /// recorded is taken to concern all entries.
    public var present: [[String: String]]
    /// For an alert, whether the event log has recorded its resolution.
    var isOver: Bool
    /// The cluster's first critical finding, whatever its code, or nil if there is none.
    var worst: Case?
}

extension RunbookView {
    private static let casesMax = 8

    public init(
        _ runbook: Runbook, _ alertState: AlertState,
        standing: (RunbookStep) -> RunbookStep.Progress
    ) {
        let assessment = Self.verdict(on: runbook, alertState)
        self.init(
            code: runbook.code, title: runbook.title, urgency: assessment.urgency,
            verdict: assessment.text,
            cases: Array(alertState.cases.prefix(Self.casesMax)),
            omitted: max(0, alertState.cases.count - Self.casesMax), names: alertState.names,
            blocks: runbook.blocks.map { Self.filled($0, alertState.names) })
        if let worst = alertState.worst, worst.severity == "critical",
            alertState.cases.first?.severity != "critical"
        {
            (urgency, verdict, first) = ("now", "Yes: \(worst.text).", worst.code)
        }
        setProgress(runbook.changes, alertState, standing)
    }

    /// Sets the progress of the mitigation steps. They are evaluated in order, and all steps after the first unfinished
    /// one are marked `later`, so that a step that undoes an earlier step does not count as done too soon.
    private mutating func setProgress(
        _ changes: [(place: Int, words: [String])], _ alertState: AlertState,
        _ standing: (RunbookStep) -> RunbookStep.Progress
    ) {
        var isReached = true
        for (index, written) in changes {
            guard let words = Self.filled(written, names), let step = RunbookStep(words) else {
                continue
            }
            let isCalledFor = alertState.present.contains { Self.filled(written, $0) != nil }
            let view =
                isReached
                ? StepView(
                    step, standing(step), isCalledFor: isCalledFor,
                    isFound: !alertState.cases.isEmpty)
                : .later
            isReached = view.state == "done"
            (blocks[index].text, blocks[index].step) = (Self.line(words, template: written), view)
        }
    }

    private static func verdict(on runbook: Runbook, _ alertState: AlertState) -> (
        urgency: String, text: String
    ) {
        guard runbook.code.hasPrefix("KV") else {
            switch alertState.cases.first?.severity ?? "" {
            case "": return ("no", "No: this finding is not active.")
            case "critical": return ("now", "Yes: this is critical.")
            case "warning":
                return ("later", "No: this is a warning and can wait for working hours.")
            default: return ("no", "No: it is a notice.")
            }
        }
        if alertState.isOver {
            // A new notification may not have arrived yet.
            return runbook.severity.contains("critical")
                ? ("perhaps", "No, unless it fires again: it was last reported as resolved.")
                : ("no", "No: the alert is resolved.")
        }
        switch runbook.severity {
        case "critical":
            // Alertmanager may not be configured to notify the controllers.
            return alertState.cases.isEmpty
                ? ("perhaps", "Yes, if the alert fires: it is critical.")
                : ("now", "Yes: this alert is critical.")
        case "warning":
            return ("later", "No: this alert is a warning and can wait for working hours.")
        case "none": return ("no", "No.")
        default:
            return (
                "perhaps", "Yes, if the alert says critical; a warning can wait for working hours."
            )
        }
    }

    /// Substitutes `names` for the placeholders in a diagnostic command. Other blocks are returned unchanged, because
    /// in them `NODE` may mean the node that takes over, and a wrong name would do harm.
    private static func filled(_ block: Block, _ names: [String: String]) -> Block {
        guard let template = block.words else { return block }
        var block = block
        block.words = filled(template, names)
        if let words = block.words { block.text = line(words, template: template) }
        return block
    }

    /// Substitutes names for the placeholders in `words`. Returns nil if a placeholder has no name.
    private static func filled(_ words: [String], _ names: [String: String]) -> [String]? {
        var words = words
        for index in words.indices.dropFirst() where words[index].allSatisfy(\.isUppercase) {
            let noun = words[index] == "ID" ? words[index - 1] : words[index].lowercased()
            guard let name = names[["op", "show"].contains(noun) ? "operation" : noun] else {
                return nil
            }
            words[index] = name
        }
        return words
    }

    /// Formats `words` as a kvctl command line. `template` is the same command with placeholders; it determines where
    /// the flags begin, because a substituted name may look like a flag.
    private static func line(_ words: [String], template: [String]) -> String {
        let count = template.prefix { !$0.hasPrefix("-") }.count
        return Shell.kvctl(words: Array(words[..<count]), flags: Array(words[count...]))
    }
}

extension ClusterViews {
    /// Returns the state of the finding or alert `code`. `findings` holds all findings, most severe first.
    public func alertState(
        of code: String, about subject: EventSubject?, findings: [Finding]
    ) -> AlertState {
        let decisions = controller.storedDecisions
        // Removed nodes count, so that the runbook still applies after its last step.
        let nodes = Set(controller.nodes.elements.map(\.record.name)).union(removedNodes.values)
        // A command must not be filled in with a router, or with a node that was never admitted.
        func known(_ links: [EventLinks.Link]) -> [EventLinks.Link] {
            links.filter { $0.kind != Subject.Kind.node.rawValue || nodes.contains($0.name) }
        }
        func links(of decision: Decision) -> [EventLinks.Link] {
            known(decision.links?.all ?? [])
        }
        let wanted = subject.map { [$0.link.kind: $0.link.name] } ?? [:]
        // Only the main subject is compared, since the others change while a finding lasts.
        let main = AlertState.placeholderKinds.first { wanted[$0] != nil }
        func isMeant(_ links: [EventLinks.Link]) -> Bool {
            guard let main, let name = wanted[main] else { return true }
            return links.contains(EventLinks.Link(main, name))
                || !links.contains { $0.kind == main }
        }
        let over = Set(decisions.filter { $0.kind == .relief }.map(\.cause))
        let alerts = decisions.filter {
            guard $0.kind == .alert, case .alert(let name, _) = $0.event else { return false }
            return name.prefix { $0 != " " } == code && isMeant(links(of: $0))
        }
        var cases: [(view: AlertState.Case, links: [EventLinks.Link])] = []
        for finding in findings where finding.code.rawValue == code {
            let subjects = known(EventLinks(finding).all)
            if isMeant(subjects) { cases.append((AlertState.Case(finding), subjects)) }
        }
        for alert in alerts.reversed() where !over.contains(alert.number) {
            cases.append((AlertState.Case(code: code, text: alert.text), links(of: alert)))
        }
        // A finding that is resolved takes its names from its last entry.
        let logged =
            alerts.last
            ?? decisions.last {
                guard $0.kind == .finding, case .finding(code, _) = $0.event else { return false }
                return isMeant(links(of: $0))
            }
        let last = cases.first?.links ?? logged.map(links(of:)) ?? []
        let names = wanted.merging(last.placeholders) { given, _ in given }
        let isAlert = code.hasPrefix("KV")
        let present = cases.map { one in
            // Some alerts are about the whole cluster.
            names.filter { kind, name in
                one.links.contains(EventLinks.Link(kind, name))
                    || isAlert && !one.links.contains { $0.kind == kind }
            }
        }
        // Alertmanager may not be configured to notify the controllers.
        let isUnheard = isAlert && alerts.isEmpty
        return AlertState(
            names: names, cases: cases.map(\.view), present: isUnheard ? [names] : present,
            isOver: cases.isEmpty && !alerts.isEmpty,
            worst: findings.first { $0.severity == .critical }.map { AlertState.Case($0) })
    }
}

extension RunbookView.Case {
    fileprivate init(_ finding: Finding) {
        self.init(
            code: finding.code.rawValue, severity: finding.severity.name, text: finding.text,
            advice: finding.advice)
    }
}

extension [EventLinks.Link] {
    /// The first name of each kind of object, keyed by kind, to substitute for a runbook's placeholders.
    var placeholders: [String: String] {
        let pairs = filter { AlertState.placeholderKinds.contains($0.kind) }.map {
            ($0.kind, $0.name)
        }
        return Dictionary(pairs) { first, _ in first }
    }
}
