// A runbook gets names only where they can do no harm, and says first whether something has to be done.

import Testing

@testable import ControllerRuntime

@Suite struct RunbookTests {
    private static let page = """
        # KVDown: it is down

        ## Diagnosis
        Look
        closely:
        ```console
        $ kvctl why node NODE
        once
        upon a time
        ```
        ```
        kvctl ops show ID   # how far
        kvctl why group ID
        ```
        ```console elsewhere
        $ kvctl status
        ```

        ## Mitigation
        ```console changes
        $ kvctl replace NODE
        ```
        """

    private func view(
        _ code: String, _ severity: String = "warning", cases: [Matter.Case] = [],
        isOver: Bool = false, worst: Matter.Case? = nil
    ) -> RunbookView {
        RunbookView(
            Runbook(code, page: Self.page, index: "- [\(code)](\(code).md) (\(severity)): down\n"),
            Matter(
                names: ["node": "a'; b", "operation": "7"], cases: cases, isOver: isOver,
                worst: worst ?? cases.first))
    }

    @Test func namesAreFilledIntoTheDiagnosis() {
        let commands = view("KVDown").blocks.filter { $0.kind == "command" }
        #expect(
            commands.map(\.text) == [
                #"kvctl why node 'a'\''; b'"#, "kvctl ops show 7", "kvctl why group ID",
                "kvctl status", "kvctl replace NODE",
            ])
        #expect(commands.compactMap(\.words) == [["why", "node", "a'; b"], ["ops", "show", "7"]])
        #expect(commands[0].example == "once\nupon a time" && commands[1].comment == "how far")
        #expect(view("KVDown").blocks[1].text == "Look\nclosely:")
    }

    @Test func whatIsCriticalComesFirst() {
        let (warning, critical) = (
            Matter.Case(code: "RK020", severity: "warning", text: "a is down"),
            Matter.Case(code: "RK010", severity: "critical", text: "group 1 is not served")
        )
        #expect(view("RK020").urgency == "no")
        #expect(view("RK020", cases: [warning]).urgency == "later")
        let both = view("RK020", cases: [warning], worst: critical)
        #expect(both.urgency == "now" && both.first == "RK010")
        #expect(view("RK010", cases: [critical]).first == nil)
        let alert = Matter.Case(code: "KVDown", text: "KVDown: a")
        #expect(view("KVDown").urgency == "later")
        #expect(view("KVDown", "critical").urgency == "perhaps")
        #expect(view("KVDown", "critical", cases: [alert]).urgency == "now")
        #expect(view("KVDown", "warning and critical", cases: [alert]).urgency == "perhaps")
        #expect(view("KVDown", "critical", isOver: true).urgency == "perhaps")
        #expect(view("KVDown", isOver: true).urgency == "no")
        #expect(view("KVDown", isOver: true, worst: critical).urgency == "now")
    }

    @Test func findingsAndLabelsNameThings() {
        let named = Named(nodes: ["node-1", "node-2"], tables: ["orders"])
        #expect(
            named.first(in: "group 2 lacks a replica: not active on node-1, node-2")
                == ["group": "2", "node": "node-1"])
        #expect(
            named.first(in: "KVDiskLow (instance node-2, table orders): node-12 is full")
                == ["node": "node-2", "table": "orders"])
    }
}
