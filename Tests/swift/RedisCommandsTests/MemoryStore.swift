// Runs data commands with the leader's interpreter: in memory, without a connection or tables.

import CollectionCore
import KVBase
import LeaderCommands
import RESP
import RedisCommands
import ShardCore
import Testing
import ValueCore

/// Parses an inline command, and finds its definition.
func withCommand<Value>(
    _ text: String, _ body: (DataCommand, ParsedCommand) throws -> Value
) throws -> Value {
    var outcome: Result<Value, any Error>?
    var reader = CommandReader()
    try Bytes("\(text)\r\n".utf8).withUnsafeBytes { bytes in
        try reader.receive(bytes) { command in
            guard case .command(let command) = command else { return true }
            let words = text.lowercased().split(separator: " ")
            let name = words.prefix(words[0] == "object" ? 2 : 1).joined(separator: "|")
            let found = (DataCommand.topLevel + ObjectCommands.all).first { $0.spec.name == name }
            outcome = found.map { found in
                let variant = found.variants.first { $0.applies(command) }
                return Result { try body(variant?.command ?? found, command) }
            }
            return true
        }
    }
    return try #require(outcome).get()
}

final class MemoryStore {
    private let store = MemoryRecordStore()

    /// The reply, with spaces for line ends.
    func run(_ text: String, _ version: RESPVersion = .two) throws -> String {
        let evaluation = Evaluation(store: store, version: version)
        do {
            try withCommand(text) { definition, command in
                if case .scan(let parse) = definition.operation, definition.target == .keys {
                    return try scanKeys(parse(command), into: &evaluation.reply)
                }
                try store.atomically {
                    try LeaderCommand(adapting: definition).run(command, evaluation)
                }
            }
        } catch let error as DatabaseError {
            evaluation.reply = RESPWriter(version: version)
            evaluation.reply.error(error)
        }
        return String(decoding: evaluation.reply.bytes, as: UTF8.self).split(separator: "\r\n")
            .joined(separator: " ")
    }

    /// A `RecordStore` cannot list its keys, so they become the fields of a temporary hash.
    private func scanKeys(_ request: ScanRequest, into writer: inout RESPWriter) throws {
        var hash = NewValue(kind: .hash, content: [])
        for (key, value) in store.values where value.deadline >= store.now {
            let outcome = try key.withUnsafeBytes { key in
                let update = RecordUpdate(.fields([FieldUpdate(key, ValueUpdate(.set(key)))]))
                return try hash.withStored { (hash) throws(DatabaseError) in
                    try update.apply(to: hash, at: store.now)
                }
            }
            if case .put(let larger) = outcome.effect { hash = larger }
        }
        try hash.withStored { (hash) throws(DatabaseError) in
            var iterator = try InlineHash(hash).fields(at: store.now)
            var keys: [InlineHash.Field] = []
            while let key = try iterator.next() { keys.append(key) }
            request.writeReply(fields: keys, sequencer: .zero, into: &writer) {
                keys.prefix(abs($0)).map {
                    ListedRecord(key: Bytes($0.name), value: [], sequencer: .zero)
                }
            }
        }
    }
}
