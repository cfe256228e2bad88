// Runs commands on a store in memory, as a leader does.

import CollectionCore
import KVBase
import LeaderCommands
import RESP
import RedisCommands
import Testing

func words(_ text: String) -> [Bytes] { text.split(separator: " ").map { Bytes($0.utf8) } }

func withParsed<Value>(_ arguments: [Bytes], _ body: (ParsedCommand) throws -> Value) throws
    -> Value
{
    var encoded = Bytes()
    CommandEncoder.append(arguments, to: &encoded)
    var outcome: Result<Value, any Error>?
    var reader = CommandReader()
    try encoded.withUnsafeBytes { bytes in
        try reader.receive(bytes) { command in
            if case .command(let command) = command { outcome = Result { try body(command) } }
            return true
        }
    }
    return try #require(outcome).get()
}

final class Client {
    let store = MemoryRecordStore()
    var version = RESPVersion.two
    var largeHashes = LargeHashes.paged
    /// Of the latest command.
    private(set) var wait: Wait?

    func encodedReply(_ arguments: [Bytes]) throws -> Bytes {
        let evaluation = Evaluation(
            store: store, version: version, largeHashes: largeHashes)
        do {
            try withParsed(arguments) { command in
                let found = try #require(LeaderCommands.findIncludingRecords(command))
                guard found.spec.accepts(command.count) else {
                    throw DatabaseError.wrongArity(found.spec.name)
                }
                try store.atomically { try found.run(command, evaluation) }
                if !found.spec.isWrite { #expect(writeCount == 0, "\(found.spec.name)") }
            }
        } catch let error as DatabaseError {
            evaluation.reply = RESPWriter(version: version)
            evaluation.reply.error(error)
        }
        wait = evaluation.wait
        return evaluation.reply.bytes
    }

    /// Of the latest command.
    var writeCount: Int { store.usage.valueWrites + store.usage.pageWrites }

    /// The lines of the reply, without the lengths of strings. Of an error only the first word.
    @discardableResult
    func run(_ text: String, _ more: [Bytes] = []) throws -> String {
        let reply = String(decoding: try encodedReply(words(text) + more), as: UTF8.self)
        guard reply.first != "-" else { return String(reply.prefix { $0 != " " }) }
        return reply.split(separator: "\r\n").filter { $0.first != "$" || $0 == "$-1" }.joined(
            separator: " ")
    }

    /// Lines of `command => reply`.
    func expect(_ script: String) throws {
        for line in script.split(separator: "\n") {
            let parts = line.split(separator: " => ")
            #expect(try run(String(parts[0])) == parts[1], "\(line)")
        }
    }
}
