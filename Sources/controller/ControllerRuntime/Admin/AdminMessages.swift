// The envelopes of admin requests and responses.

import FoundationEssentials

/// The verb and dry-run flag of an admin request. The controller decodes only these before it checks the caller's role.
struct AdminRequestHeader: Decodable {
    struct Options: Decodable {
        var dryRun: Bool?
    }

    var verb: String
    var arguments: Options?
}

struct AdminSuccess<Result: Encodable>: Encodable {
    var ok = true
    var result: Result
}

struct AdminFailure: Encodable {
    var ok = false
    var code: String
    var message: String
    /// The address of the active controller, or empty if it is unknown.
    var acting: String
}

/// Encodes and decodes admin messages. Keys are sorted, so that responses are reproducible.
enum AdminJSON {
    static func encode(_ value: some Encodable) -> [UInt8] {
        let encoder = JSONEncoder()
        encoder.outputFormatting = [.sortedKeys, .withoutEscapingSlashes]
        guard let data = try? encoder.encode(value) else {
            preconditionFailure("internal error: cannot encode the response as JSON")
        }
        return [UInt8](data)
    }

    static func decode<Request: Decodable>(_ bytes: [UInt8]) throws -> Request {
        try JSONDecoder().decode(Request.self, from: Data(bytes))
    }
}
