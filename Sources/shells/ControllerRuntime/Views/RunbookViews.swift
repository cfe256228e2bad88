// A runbook applied to the current cluster: urgency, diagnosis with actual names, and step
// progress.

import AdminAPI
import ControllerCore
import HealthCore
import KVBase
import ShardCore

/// The current state of a kind of finding or alert.
struct AlertState: Sendable {
    typealias Case = RunbookView.Case

    /// By `node`, `table`, `group`, `shard` and `operation`.
    var names: [String: String]
    /// What is found or fires now, as far as it is about these names.
    var cases: [Case]
    /// For each case those of the names that it is about; all of them for an alert that the story does not know.
    var present: [[String: String]]
    /// Of an alert: the story has its end.
    var isOver: Bool
    /// The worst that is found, of whatever kind.
    var worst: Case?
}

extension RunbookView {
    private static let casesMax = 8

    init(_ runbook: Runbook, _ matter: AlertState, standing: (RunbookStep) -> RunbookStep.Standing)
    {
        let assessment = Self.verdict(on: runbook, matter)
        self.init(
            code: runbook.code, title: runbook.title, urgency: assessment.urgency,
            verdict: assessment.text,
            cases: Array(matter.cases.prefix(Self.casesMax)),
            omitted: max(0, matter.cases.count - Self.casesMax), names: matter.names,
            blocks: runbook.blocks.map { Self.filled($0, matter.names) })
        if let worst = matter.worst, worst.severity == "critical",
            matter.cases.first?.severity != "critical"
        {
            (urgency, verdict, first) = ("now", "Yes: \(worst.text).", worst.code)
        }
        tick(runbook.changes, matter, standing)
    }

    /// One after the other: a step that takes an earlier one back is not done before that one is.
    private mutating func tick(
        _ changes: [(place: Int, words: [String])], _ matter: AlertState,
        _ standing: (RunbookStep) -> RunbookStep.Standing
    ) {
        var isReached = true
        for (place, written) in changes {
            guard let words = Self.filled(written, names), let step = RunbookStep(words) else {
                continue
            }
            let isCalledFor = matter.present.contains { Self.filled(written, $0) != nil }
            let view =
                isReached
                ? StepView(
                    step, standing(step), isCalledFor: isCalledFor, isFound: !matter.cases.isEmpty)
                : .later
            isReached = view.state == "done"
            (blocks[place].text, blocks[place].step) = (Self.line(words, template: written), view)
        }
    }

    private static func verdict(on runbook: Runbook, _ matter: AlertState) -> (
        urgency: String, text: String
    ) {
        guard runbook.code.hasPrefix("KV") else {
            switch matter.cases.first?.severity ?? "" {
            case "": return ("no", "No: this finding is not active.")
            case "critical": return ("now", "Yes: this is critical.")
            case "warning":
                return ("later", "No: this is a warning and can wait for working hours.")
            default: return ("no", "No: it is a notice.")
            }
        }
        if matter.isOver {
            // A new notification may not have arrived yet.
            return runbook.severity.contains("critical")
                ? ("perhaps", "No, unless it fires again: it was last reported as resolved.")
                : ("no", "No: the alert is resolved.")
        }
        switch runbook.severity {
        case "critical":
            // Not everybody has Alertmanager tell the controllers.
            return matter.cases.isEmpty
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

    /// Only the diagnosis and the steps: elsewhere `NODE` may be the one that is to take over, and a wrong name would do
    /// harm.
    private static func filled(_ block: Block, _ names: [String: String]) -> Block {
        guard let template = block.words else { return block }
        var block = block
        block.words = filled(template, names)
        if let words = block.words { block.text = line(words, template: template) }
        return block
    }

    /// Nil where a name is lacking.
    private static func filled(_ words: [String], _ names: [String: String]) -> [String]? {
        var words = words
        for place in words.indices.dropFirst() where words[place].allSatisfy(\.isUppercase) {
            let noun = words[place] == "ID" ? words[place - 1] : words[place].lowercased()
            guard let name = names[["op", "show"].contains(noun) ? "operation" : noun] else {
                return nil
            }
            words[place] = name
        }
        return words
    }

    /// `template`: the words as the page has them. Only it tells a flag from a name that looks like one.
    private static func line(_ words: [String], template: [String]) -> String {
        let count = template.prefix { !$0.hasPrefix("-") }.count
        return Shell.kvctl(words: Array(words[..<count]), flags: Array(words[count...]))
    }
}

extension ClusterViews {
    /// `told`: the text of the originating finding or alert. `findings`: all findings, most severe
    /// first.
    func matter(
        of code: String, about subject: EventSubject?, told: String, findings: [Finding]
    ) -> AlertState {
        let decisions = controller.storedDecisions
        // A page stays with its node when the last step has forgotten it.
        let named = Named(
            nodes: Set(controller.nodes.elements.map(\.record.name))
                .union(forgottenNodes.values),
            tables: Set(controller.tables.elements.map(\.name)))
        var wanted = named.first(in: String(told.prefix(1_024)))
        switch subject {
        case .table(let name)?: wanted["table"] = name
        case .node(_, let name)?: wanted["node"] = name
        case .group(let id)?: wanted["group"] = "\(id)"
        case .shard(let id)?: wanted["shard"] = "\(id)"
        case .operation(let id)?: wanted["operation"] = "\(id)"
        case nil: break
        }
        // What else a finding names changes while it lasts.
        let main = ["table", "group", "node", "shard", "operation"].first { wanted[$0] != nil }
        func isMeant(_ text: String) -> Bool {
            guard let main, let name = wanted[main] else { return true }
            let all = named.all(in: text).filter { $0.noun == main }
            return all.isEmpty || all.contains { $0.name == name }
        }
        let all = findings.map {
            AlertState.Case(
                code: $0.code.rawValue, severity: $0.severity.name, text: $0.text, advice: $0.advice
            )
        }
        let over = Set(decisions.filter { $0.kind == .relief }.map(\.cause))
        let alerts = decisions.filter {
            guard $0.kind == .alert, case .alert(let name, _) = $0.event else { return false }
            return name.prefix { $0 != " " } == code && isMeant($0.text)
        }
        let cases =
            all.filter { $0.code == code && isMeant($0.text) }
            + alerts.reversed().filter { !over.contains($0.number) }.map {
                AlertState.Case(code: code, text: $0.text)
            }
        // Of a finding that is over, the last time that it was told of.
        let last =
            cases.first?.text ?? alerts.last?.text
            ?? decisions.last {
                guard $0.kind == .finding, case .finding(code, _) = $0.event else { return false }
                return isMeant($0.text)
            }?.text
        let names = wanted.merging(named.first(in: last ?? "")) { given, _ in given }
        let isAlert = code.hasPrefix("KV")
        let present = cases.map { one in
            let all = named.all(in: one.text)
            // Some alerts are about the whole cluster.
            return names.filter { noun, name in
                all.contains { $0 == (noun, name) } || isAlert && !all.contains { $0.noun == noun }
            }
        }
        // Not everybody has Alertmanager tell the controllers.
        let isUnheard = isAlert && alerts.isEmpty
        return AlertState(
            names: names, cases: cases, present: isUnheard ? [names] : present,
            isOver: cases.isEmpty && !alerts.isEmpty,
            worst: all.first { $0.severity == FindingSeverity.critical.name })
    }
}

/// What the words of findings and the labels of alerts name.
struct Named {
    let nodes: Set<String>
    let tables: Set<String>

    func all(in text: String) -> [(noun: String, name: String)] {
        let words = text.split(separator: " ").map { word -> String in
            var word = word.drop { $0 == "(" }
            while let last = word.last, ",:;)".contains(last) { word.removeLast() }
            return String(word)
        }
        var (found, before) = ([(noun: String, name: String)](), "")
        for word in words {
            if before == "table", tables.contains(word) {
                found.append((before, word))
            } else if UInt32(word) != nil, ["group", "shard", "operation"].contains(before) {
                found.append((before, word))
            } else if UInt32(word) != nil, before == "operations" {
                // More may follow.
                found.append(("operation", word))
                continue
            } else if nodes.contains(word) {
                found.append(("node", word))
            }
            before = word
        }
        return found
    }

    /// The first of each kind.
    func first(in text: String) -> [String: String] {
        Dictionary(all(in: text).map { ($0.noun, $0.name) }) { first, _ in first }
    }
}
