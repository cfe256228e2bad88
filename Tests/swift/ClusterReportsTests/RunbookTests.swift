// A runbook gets names only where they can do no harm, and says first whether something has to be done.

import AdminAPI
import ControllerCore
import KVBase
import ShardCore
import Testing

@testable import ClusterReports

@Suite struct RunbookTests {
    private static let page = """
        # KVDown: it is down

        ## Diagnosis
        Look
        closely:
        ```console
        $ kvctl cluster why node NODE
        once
        upon a time
        ```
        ```
        kvctl ops show ID   # how far
        kvctl cluster why group ID
        ```
        ```console elsewhere
        $ kvctl status
        ```

        ## Mitigation
        ```console changes
        $ systemctl stop kvnode@NODE
        $ kvctl replace NODE --wait
        $ kvctl group transfer-leader GROUP NODE
        $ kvctl node maintenance NODE --end
        ```
        """

    private func view(
        _ code: String, _ severity: String = "warning", cases: [AlertState.Case] = [],
        isOver: Bool = false, worst: AlertState.Case? = nil, present: [[String: String]] = [],
        standing: (RunbookStep) -> RunbookStep.Progress = { _ in .due }
    ) -> RunbookView {
        RunbookView(
            Runbook(code, page: Self.page, index: "- [\(code)](\(code).md) (\(severity)): down\n"),
            AlertState(
                names: ["node": "a'; b", "operation": "7"], cases: cases, present: present,
                isOver: isOver,
                worst: worst ?? cases.first), standing: standing)
    }

    @Test func namesAreFilledIntoTheDiagnosisAndTheSteps() {
        let commands = view("KVDown").blocks.filter { $0.kind == "command" }
        #expect(
            commands.map(\.text) == [
                #"kvctl cluster why node 'a'\''; b'"#, "kvctl ops show 7",
                "kvctl cluster why group ID",
                "kvctl status", "systemctl stop kvnode@NODE", #"kvctl replace 'a'\''; b' --wait"#,
                "kvctl group transfer-leader GROUP NODE",
                #"kvctl node maintenance 'a'\''; b' --end"#,
            ])
        #expect(
            commands.compactMap(\.words) == [
                ["cluster", "why", "node", "a'; b"], ["ops", "show", "7"],
            ])
        #expect(commands[0].example == "once\nupon a time" && commands[1].comment == "how far")
        #expect(view("KVDown").blocks[1].text == "Look\nclosely:")
    }

    @Test func stepsAreTickedInTheirOrder() {
        func steps(
            _ first: RunbookStep.Progress, _ second: RunbookStep.Progress,
            present: [String: String] = ["node": "a'; b"]
        ) -> [StepView] {
            view("KVDown", present: [present]) { $0 == .replace(node: "a'; b") ? first : second }
                .blocks.compactMap(\.step)
        }
        #expect(steps(.due, .done).map(\.state) == ["next", "later"])
        #expect(steps(.running(OperationID(3)), .due).map(\.state) == ["running", "later"])
        #expect(steps(.needless("it is up"), .due).map(\.state) == ["needless", "later"])
        #expect(steps(.done, .done).map(\.state) == ["done", "done"])
        let second = steps(.done, .due)
        #expect(second.map(\.verb) == [nil, "node.maintenance.end"])
        #expect(second[1].arguments == ["node": "a'; b"])
        // What is found now is about another node.
        #expect(steps(.due, .due, present: [:]).map(\.state) == ["needless", "later"])
        // No node is left in maintenance because that has ended the alert.
        #expect(steps(.done, .due, present: [:]).map(\.state) == ["done", "next"])
        let other = RunbookStep.replaceReplica(GroupID(1), node: "a")
        #expect(StepView(other, .done, isCalledFor: false, isFound: true).state == "needless")
    }

    @Test func onlyKnownCommandsAreSteps() {
        func step(_ line: String) -> RunbookStep? {
            RunbookStep(line.split(separator: " ").map { String($0) })
        }
        #expect(step("replace a --wait") == .replace(node: "a"))
        #expect(step("ops apply 7") == .apply(OperationID(7)))
        #expect(step("node remove a --yes") == .remove(node: "a"))
        #expect(step("node maintenance a --for 30m") == .maintain(node: "a", seconds: 1_800))
        #expect(step("replace --group 2 --replica a") == .replaceReplica(GroupID(2), node: "a"))
        for other in [
            "replace a --dry-run", "replace a --with b", "node drain a --end", "group list", "",
        ] {
            #expect(step(other) == nil)
        }
    }

    @Test func whatIsCriticalComesFirst() {
        let (warning, critical) = (
            AlertState.Case(code: "RK020", severity: "warning", text: "a is down"),
            AlertState.Case(code: "RK010", severity: "critical", text: "group 1 is not served")
        )
        #expect(view("RK020").urgency == "no")
        #expect(view("RK020", cases: [warning]).urgency == "later")
        let both = view("RK020", cases: [warning], worst: critical)
        #expect(both.urgency == "now" && both.first == "RK010")
        #expect(view("RK010", cases: [critical]).first == nil)
        let alert = AlertState.Case(code: "KVDown", text: "KVDown: a")
        #expect(view("KVDown").urgency == "later")
        #expect(view("KVDown", "critical").urgency == "perhaps")
        #expect(view("KVDown", "critical", cases: [alert]).urgency == "now")
        #expect(view("KVDown", "warning and critical", cases: [alert]).urgency == "perhaps")
        #expect(view("KVDown", "critical", isOver: true).urgency == "perhaps")
        #expect(view("KVDown", isOver: true).urgency == "no")
        #expect(view("KVDown", isOver: true, worst: critical).urgency == "now")
    }

    @Test func theFirstNameOfEachKindFillsItsPlaceholder() {
        let links: [EventLinks.Link] = [
            .init("group", "2"), .init("node", "node-1"), .init("node", "node-2"),
            .init("router", "router-1"),
        ]
        #expect(links.placeholders == ["group": "2", "node": "node-1"])
    }
}
