// Schemas, request validation and idempotency policy of the HTTP API.

import ControllerCore
import KVBase
import Testing

@testable import AdminAPI
@testable import ControllerRuntime

struct SampleTree: Codable {
    var size: UInt8
    var label: String?
    var open: Nullable<Bool>
    var children: [SampleTree]
}

@Suite struct HTTPAPITests {
    @Test func everyPublicCallIsInTheDocument() throws {
        let paths = OpenAPIDocument.describing(try APIRoute.calls.get(), version: "1")["paths"]
        for verb in AdminVerb.all {
            #expect((paths["/" + verb.name] == .null) == verb.endpoint.isInternal, "\(verb.name)")
        }
        for verb in ["security.keep", "metadata.check", "metadata.prepare", "heat.copy"] {
            #expect(paths["/" + verb] == .null)
        }
        #expect(paths["/split"]["post"]["responses"]["202"] != .null)
        #expect(paths["/ops.show"]["post"]["responses"]["202"] == .null)
    }

    @Test func aSchemaFollowsItsType() throws {
        let name = "ControllerRuntimeTests.SampleTree"
        let properties: [String: Schema.Property] = [
            "size": .init(schema: .integer(min: 0, max: 255), isRequired: true),
            "label": .init(schema: .string, isRequired: false),
            "open": .init(schema: .nullable(.boolean), isRequired: true),
            "children": .init(schema: .array(.reference(name)), isRequired: true),
        ]
        #expect(try SchemaDecoder().schema(of: SampleTree.self) == .object(name: name, properties))
    }

    @Test(arguments: [
        (#"{"table":"t","dryrun":true}"#, "dryrun"), (#"{"table":"t","dryRun":"true"}"#, "dryRun"),
        (#"{"table":"t","dryRun":null}"#, "dryRun"), (#"{"table":"t","shard":-1}"#, "shard"),
        (#"{"table":"t","shard":4294967296}"#, "shard"), (#"{"table":"t","shard":1.5}"#, "shard"),
        ("{}", "table"), ("[]", "body"), ("{", "JSON"),
        (#"{"table":"t","dryRun":false,"dryRun":true}"#, "duplicate"),
    ])
    func anInvalidArgumentIsNamed(body: String, name: String) throws {
        let call = try PublishedCall(API.Split.self)
        let error = #expect(throws: DatabaseError.self) { try call.arguments(in: Bytes(body.utf8)) }
        #expect(error?.code == .invalidRequest)
        #expect(error?.message.contains(name) == true)
    }

    @Test func colonsInStringsAreNotMembers() throws {
        let body = Bytes(#"{"table":"a\":b\\","dryRun":true}"#.utf8)
        #expect(try PublishedCall(API.Split.self).arguments(in: body)["dryRun"].bool == true)
    }

    @Test func freeFormArgumentsHaveABoundedDepth() throws {
        let deepest = (0..<32).reduce(JSONValue.null) { value, _ in .array([value]) }
        try Schema.anything.validate(deepest)
        #expect(throws: DatabaseError.self) { try Schema.anything.validate(.array([deepest])) }
    }

    @Test func aTableChangeThatOutlastsItsRequestKeepsItsKey() {
        func response(_ message: String) -> Bytes {
            APIGateway.markingUnknownOutcome(
                AdminJSON.encode(AdminFailure(DatabaseError(.unavailable, message))))
        }
        let running = response("the change " + FrozenText.stillRunningSuffix)
        #expect(APIRoute.errorCode(in: running) == .unknownOutcome)
        #expect(APIGateway.conclusion(of: "k", running) == nil)
        #expect(APIGateway.conclusion(of: "k", response("no leader")) == .releaseKey("k"))
    }

    /// The core would log a refusal for a request that succeeded.
    @Test func anOversizedResponseIsNotSubmitted() {
        let result = String(repeating: "x", count: IdempotencyKeys.responseBytesMax)
        #expect(APIGateway.conclusion(of: "k", AdminJSON.encode(["result": result])) == nil)
    }

    @Test func aKeyIsReleasedOnlyIfItsRequestHadNoEffect() {
        func failure(_ code: ErrorCode) -> Bytes {
            AdminJSON.encode(AdminFailure(DatabaseError(code, "")))
        }
        #expect(APIGateway.conclusion(of: "k", failure(.unknownOutcome)) == nil)
        #expect(APIGateway.conclusion(of: "k", failure(.unavailable)) == .releaseKey("k"))
        for json in [failure(.refused), Bytes(#"{"ok":true,"result":{}}"#.utf8)] {
            #expect(APIGateway.conclusion(of: "k", json) == .completeKey("k", response: json))
        }
    }
}
