// Checks the size of the arguments of an admin request from any transport, and decodes them. Unknown arguments are skipped.

import AdminAPI
import FoundationEssentials
import KVBase

private struct Message<Request: APIRequest>: Decodable {
    private enum CodingKeys: CodingKey { case arguments }

    var arguments: Request?

    init(from decoder: any Decoder) throws {
        let message = try decoder.container(keyedBy: CodingKeys.self)
        try RequestSchema(Request.self).checkLimits(of: message.superDecoder(forKey: .arguments))
        arguments = try message.decodeIfPresent(Request.self, forKey: .arguments)
    }
}

extension APIRequest {
    init(arguments: JSONValue) throws(DatabaseError) {
        try self.init(message: AdminJSON.encode(["arguments": arguments]))
    }

    /// Decodes the arguments of a JSON admin message. Throws `invalidRequest`, naming the argument that is missing or
    /// has the wrong type, and `tooLarge` for one above its limit.
    init(message: Bytes) throws(DatabaseError) {
        do {
            self = try Self.decode(Data(message))
        } catch {
            throw error as? DatabaseError ?? DatabaseError(undecodable: error)
        }
    }

    private static func decode(_ message: Data) throws -> Self {
        let decoder = JSONDecoder()
        func attempt() throws -> Self {
            try decoder.decode(Message<Self>.self, from: message).arguments
                ?? decoder.decode(Self.self, from: Data("{}".utf8))
        }
        do {
            return try attempt()
        } catch DecodingError.keyNotFound where !aliases.isEmpty {
            // Aliases are tried only after a key is found missing, so that an argument takes precedence over its alias.
            decoder.keyDecodingStrategy = .custom { [aliases] path in
                let name = path.last?.stringValue ?? ""
                return (aliases[name] ?? name).codingKey
            }
            return try attempt()
        }
    }
}

extension DatabaseError {
    fileprivate init(undecodable error: any Error) {
        let (path, problem): ([any CodingKey], String) =
            switch error as? DecodingError {
            case .keyNotFound(let key, let context): (context.codingPath + [key], "is missing")
            case .valueNotFound(_, let context): (context.codingPath, "is missing")
            case .typeMismatch(let type, let context):
                (context.codingPath, "must be of type \(type)")
            case .dataCorrupted(let context):
                (context.codingPath, "has an invalid or out-of-range value")
            default: ([], "is invalid: \(error)")
            }
        let name = path.map(\.stringValue).first { $0 != "arguments" }
        self.init(
            .invalidRequest,
            name.map { "the argument \($0) \(problem)" } ?? "an argument \(problem)")
    }
}
