// The OpenAPI 3.1 description of the HTTP API.

import KVBase
import SecurityCore

public struct OpenAPIDocument {
    public static let basePath = "/api/v1"
    public static let idempotencyKeyBytesMax = 128

    private static let errors = [
        307: "This controller is a standby. Repeat the request at Location.",
        400: "An argument is unknown, missing or invalid.",
        401: "The API token is missing, invalid, expired or revoked.",
        403: "The role is insufficient, TLS is required, or the request is cross-origin.",
        404: "The table or operation does not exist.",
        409: "A precondition does not hold, or the outcome for this idempotency key is unknown.",
        413: "The request or an argument exceeds a size limit. maxLength counts bytes of UTF-8.",
        415: "Content-Type is not application/json.",
        421: "Host is not an address or configured name of this controller.",
        422: "The idempotency key was used for a different request.",
        429: "A queue or limit is full. Retry later.",
        500: "Storage failed or holds damaged data.",
        503: "Temporarily unavailable. Retry later.",
        504: "The outcome is unknown. Retry only with the same idempotency key.",
    ]

    private var schemas: [String: JSONValue] = [:]

    public static func describing(_ calls: [PublishedCall], version: String) -> JSONValue {
        var document = OpenAPIDocument()
        var paths: [String: JSONValue] = [:]
        for call in calls {
            paths["/" + call.endpoint.verb] = ["post": document.post(call)]
            if call.endpoint.verb == API.ShowOperation.endpoint.verb {
                paths["/operations/{id}"] = ["get": document.poll(call)]
            }
        }
        document.schemas["Error"] = errorSchema
        let responses = errors.map { ("Status\($0.key)", errorResponse($0.key, $0.value)) }
        let components: JSONValue = [
            "schemas": .object(document.schemas),
            "responses": .object(Dictionary(uniqueKeysWithValues: responses)),
            "securitySchemes": ["token": tokenScheme],
        ]
        return [
            "openapi": "3.1.0",
            "info": ["title": "Rangekeeper admin API", "version": .string(version)],
            "servers": [["url": .string(basePath)]], "security": [["token": []]],
            "paths": .object(paths), "components": components,
        ]
    }

    private mutating func post(_ call: PublishedCall) -> JSONValue {
        var operation = common(call, id: call.endpoint.verb)
        operation["requestBody"] = [
            "required": true,
            "content": Self.content(call.request.json(isRequest: true, components: &schemas)),
        ]
        if call.endpoint.effect != .reads { operation["parameters"] = [Self.idempotencyKey] }
        return .object(operation)
    }

    private mutating func poll(_ call: PublishedCall) -> JSONValue {
        var operation = common(call, id: "operations.get")
        let id = Schema.integer(min: 0, max: UInt64(UInt32.max))
            .json(isRequest: true, components: &schemas)
        operation["parameters"] = [["name": "id", "in": "path", "required": true, "schema": id]]
        return .object(operation)
    }

    private mutating func common(_ call: PublishedCall, id: String) -> [String: JSONValue] {
        var responses: [String: JSONValue] = [:]
        for status in Self.errors.keys {
            responses["\(status)"] = ["$ref": .string("#/components/responses/Status\(status)")]
        }
        responses["200"] = [
            "description": call.plan == nil
                ? "The result." : "The result, or the plan of a dry run.",
            "content": success(call.plan.map { .either(call.response, $0) } ?? call.response),
        ]
        if call.startsOperation {
            responses["202"] = [
                "description": "Accepted. Poll Location until the operation has finished.",
                "headers": Self.location, "content": success(call.response),
            ]
        }
        let endpoint = call.endpoint
        return [
            "operationId": .string(id), "summary": .string(endpoint.summary),
            "description": .string("Minimum role: \(endpoint.role.name)."),
            "x-role": .string(endpoint.role.name), "x-effect": .string("\(endpoint.effect)"),
            "responses": .object(responses),
        ]
    }

    private mutating func success(_ schema: Schema) -> JSONValue {
        let result = schema.json(isRequest: false, components: &schemas)
        return Self.content([
            "type": "object", "required": ["ok", "result"],
            "properties": ["ok": ["const": true], "result": result],
        ])
    }

    private static func content(_ schema: JSONValue) -> JSONValue {
        ["application/json": ["schema": schema]]
    }

    private static func errorResponse(_ status: Int, _ description: String) -> JSONValue {
        var types = content(["$ref": "#/components/schemas/Error"]).fields
        // The HTTP server sends these itself for oversized bodies, and at shutdown.
        if [413, 503].contains(status) { types["text/plain"] = ["schema": ["type": "string"]] }
        return [
            "description": .string(description), "content": .object(types),
            "headers": status == 307 ? location : [:],
        ]
    }

    private static var errorSchema: JSONValue {
        let codes = JSONValue.array(
            ErrorCode.allCases.filter { $0 != .hasPages }.map { .string("\($0)") })
        let properties: JSONValue = [
            "ok": ["const": false], "code": ["type": "string", "enum": codes],
            "message": ["type": "string"],
        ]
        return ["type": "object", "required": ["ok", "code", "message"], "properties": properties]
    }

    private static let location: JSONValue = [
        "Location": ["required": true, "schema": ["type": "string"]]
    ]

    private static let tokenScheme: JSONValue = [
        "type": "http", "scheme": "bearer",
        "description":
            "From kvctl api-token create. Optional unless the cluster requires authentication.",
    ]

    private static let idempotencyKey: JSONValue = [
        "name": "Idempotency-Key", "in": "header",
        "description": "Within 24 hours, requests with the same key take effect at most once.",
        "schema": ["type": "string", "pattern": .string("^[!-~]{1,\(idempotencyKeyBytesMax)}$")],
    ]
}
