// Distinguishes a misspelled table from an empty one, which the Redis protocol does not.

import KVBase
import OperatorClient
import RESP
import SettingsCore
import ShardCore

/// A name given as a table that refers to neither a table nor a Redis hash, with advice for the operator.
struct MissingTable {
    private let name: String
    /// Advice to append to the message, such as a spelling suggestion. It may be empty.
    private let advice: String

    /// Returns nil if `name` refers to a table or hash.
    init?(_ name: String, at router: RouterConnection, deadline: Deadline) throws(Failure) {
        func query(_ words: String...) throws(Failure) -> RESPReply {
            try failing(router.call(words.map { Bytes($0.utf8) }, deadline: deadline))
        }
        self.name = name
        guard DatabaseID(tableName: name) == nil else {
            advice = "; to read Redis keys, use a Redis client or kvctl keys export"
            return
        }
        let table = try TableDescription(
            of: Bytes(name.utf8), at: router, deadline: deadline)
        guard table == nil, let type = try query("TYPE", name).text, type != "hash" else {
            return nil
        }
        guard type == "none" else {
            advice = "; that name is a Redis key of type \(type)"
            return
        }
        let tables = try query("KV.TABLES").elements?.compactMap(\.text) ?? []
        advice = Suggestion.text(for: name, in: tables)
    }

    /// Returns a "there is no table" message if `name` is neither a table nor a hash. Returns nil if it exists or the
    /// check fails, since the message is only advice.
    static func report(_ name: String, at router: RouterConnection, deadline: Deadline) -> String? {
        (try? MissingTable(name, at: router, deadline: deadline)).map {
            "there is no table '\($0.name)'\($0.advice)"
        }
    }

    /// The message for a command that has created the missing table.
    var creation: String { "there was no table '\(name)', so it was created\(advice)" }
}
