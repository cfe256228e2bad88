// Every argument of every call has a size limit, which the schema publishes and the decoding enforces.

import KVBase
import SecurityCore
import Testing

@testable import AdminAPI
@testable import ControllerRuntime

private struct SampleCall<Argument: Codable & Sendable>: APIRequest {
    typealias Response = NothingView
    static var endpoint: Endpoint { Endpoint("sample", .viewer, .reads, "") }

    var name: Argument?
}

private struct UnlistedArgument: Codable {
    var unlisted: String
}

@Suite struct ArgumentLimitTests {
    private func text(_ count: Int) -> JSONValue {
        .string(
            String(decoding: [UInt8](repeating: UInt8(ascii: "a"), count: count), as: UTF8.self))
    }

    /// For each string and list that the published schema describes, a value in which only that exceeds its limit.
    private func oversized(_ schema: JSONValue) throws -> [JSONValue] {
        switch schema["type"].string {
        case "boolean", "integer", "number": return []
        case "object":
            return try schema["properties"].fields.flatMap { name, property in
                try oversized(property).map { JSONValue.object([name: $0]) }
            }
        case "string": return [text(try #require(schema["maxLength"].int) + 1)]
        default:
            let count = try #require(schema["maxItems"].int) + 1
            let elements =
                schema["type"] == "array"
                ? try oversized(schema["items"]) : [text(try #require(schema["maxLength"].int) + 1)]
            return [.array(Array(repeating: 0, count: count))] + elements.map { .array([$0]) }
        }
    }

    @Test(arguments: AdminVerb.all.map(\.name))
    func everyArgumentIsRefusedAboveItsLimit(name: String) throws {
        let verb = try #require(AdminVerb.all.first { $0.name == name })
        var components: [String: JSONValue] = [:]
        let schema = try RequestSchema(verb.requestType).schema.json(
            isRequest: true, components: &components)
        for arguments in try oversized(schema) {
            let message = AdminJSON.encode(["arguments": arguments])
            let error = #expect(throws: DatabaseError.self) { _ = try verb.prepare(message) }
            #expect(error?.code == .tooLarge, "\(arguments.fields.keys)")
        }
    }

    @Test func aCallWithAnUnlimitedArgumentHasNoSchema() throws {
        _ = try RequestSchema(SampleCall<String>.self)
        #expect(throws: DatabaseError.self) { try RequestSchema(SampleCall<[String]>.self) }
        #expect(throws: DatabaseError.self) { try RequestSchema(SampleCall<JSONValue>.self) }
        #expect(throws: DatabaseError.self) { try RequestSchema(SampleCall<UnlistedArgument>.self) }
    }

    @Test func aSearchMayBeAsLongAsATableName() throws {
        _ = try API.ListTables(arguments: ["search": text(Limits.tableNameBytesMax)])
        #expect(throws: DatabaseError.self) {
            try API.ListTables(arguments: ["search": text(Limits.tableNameBytesMax + 1)])
        }
    }

    @Test func theLongestKeyAndTheMostSplitsAreAccepted() throws {
        let key = JSONValue.string(String(repeating: #"\x00"#, count: Limits.keyBytesMax))
        _ = try API.Split(arguments: ["table": "t", "at": key])
        _ = try API.ApplyPlan(arguments: ["plan": ["arguments": ["at": key]]])
        _ = try API.PlanTableRestore(arguments: [
            "table": "t", "name": "u", "at": "ago:1", "from": key, "to": key,
        ])
        let splits = [key] + Array(repeating: "a", count: Limits.initialShardsMax)
        _ = try API.CreateTable(arguments: ["name": "t", "splits": .array(splits)])
    }

    @Test func anAliasHasTheLimitOfItsArgument() {
        let error = #expect(throws: DatabaseError.self) {
            try API.DropTable(arguments: ["table": text(1 << 20)])
        }
        #expect(error?.code == .tooLarge)
    }
}
