import AdminAPI
import KVBase
import OperatorClient
import Testing

@testable import ControllerRuntime

@Suite struct AdminCallTests {
    @Test func verbsAreUniqueAndOnlyPlannableOnesAcceptDryRuns() {
        let verbs = AdminVerb.all
        #expect(Set(verbs.map(\.name)).count == verbs.count)
        for type in AdminVerb.catalog {
            let (endpoint, isPlannable) = (type.endpoint, type is any PlannableRequest.Type)
            #expect(isPlannable == (endpoint.effect == .plans), "\(endpoint.verb)")
        }
    }

    @Test(arguments: [
        ("{}", "node"), (#"{"arguments":{"node":"a"}}"#, "weight"),
        (#"{"arguments":{"node":null,"weight":1}}"#, "node"),
        (#"{"arguments":{"node":"a","weight":"1"}}"#, "weight"),
    ])
    func anInvalidArgumentIsNamed(message: String, argument: String) {
        let error = #expect(throws: DatabaseError.self) {
            try API.SetNodeWeight(message: Bytes(message.utf8))
        }
        #expect(error?.code == .invalidRequest)
        #expect(error?.message.contains("argument \(argument)") == true)
    }

    @Test func anAliasAppliesOnlyIfItsArgumentIsAbsent() throws {
        #expect(try API.DropTable(arguments: ["table": "a"]).name == "a")
        #expect(try API.DropTable(arguments: ["table": "a", "name": "b", "other": 1]).name == "b")
    }

    @Test func anAppliedPlanIsAuditedAsItsCall() {
        let plan: JSONValue = ["verb": "merge", "arguments": ["shard": 3], "summary": "merges"]
        let expected: [String: JSONValue] = ["verb": "merge", "shard": 3]
        #expect(API.ApplyPlan(plan: plan).auditedArguments == expected)
    }

    @Test func responsesOfOtherReleasesDecode() throws {
        let group: JSONValue = ["id": 2, "state": "future", "term": .unsigned(.max), "added": 1]
        let reply = try APIReply<StatusView>(["groups": [group]])
        #expect(reply.body.isWhole == nil)
        #expect(reply.body.upgrade.value == nil)
        #expect(reply.body.notices.isEmpty)
        let first = try #require(reply.elements(\.groups, "groups").first)
        #expect(first.body.state == "future")
        #expect(first.body.term == .max)
        #expect(first.body.reads == nil)
        #expect(first.json == group)
    }

    @Test(arguments: [JSONValue.string("2"), .integer(-1), .integer(1 << 32), .array([])])
    func aResponseFieldOfTheWrongTypeIsNamed(id: JSONValue) {
        let document: JSONValue = ["groups": [["id": id]]]
        let error = #expect(throws: ClientError.self) { try document.decoded(as: GroupsView.self) }
        #expect(error?.kind == .malformed)
        #expect(error?.message.contains("groups.id") == true)
    }

    @Test func aDeeplyNestedPlanIsRejected() {
        let plan = String(repeating: "[", count: 100) + String(repeating: "]", count: 100)
        let message = Bytes(#"{"arguments":{"plan":\#(plan)}}"#.utf8)
        #expect(throws: DatabaseError.self) { try API.ApplyPlan(message: message) }
    }

    @Test func shardsAreACountOrAList() throws {
        #expect(try JSONValue.integer(3).decoded(as: TableShards.self).count == 3)
        let listed: TableShards = try JSONValue.array([["id": 7, "end": "m"]]).decoded()
        #expect(listed.elements.map(\.end.value) == ["m"])
    }

    @Test func nullableFieldsKeepTheirKeys() {
        let figures = ForecastView.Figures(operations: Nullable(nil), bytes: Nullable(5))
        #expect(
            JSONValue(encoding: figures).encoded(pretty: false) == #"{"bytes":5,"operations":null}"#
        )
    }
}
