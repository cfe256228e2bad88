// XINFO STREAM, which reports the state of a stream that its entries do not show.

import CollectionCore
import KVBase
import RESP
import RedisCommands

enum StreamInfo {
    /// The number of entries that the option FULL returns without COUNT.
    private static let defaultCount = 10

    static let command = LeaderCommand(
        CommandSpec(
            name: "xinfo|stream", arity: -3, group: .stream, access: .reads, keyPosition: 2,
            syntax: "key [FULL [COUNT count]]",
            summary: "return the length, last ID and counters of a stream"),
        timeout: nil, run: run)

    private static func run(_ command: ParsedCommand, _ evaluation: Evaluation)
        throws(DatabaseError)
    {
        let stream = try StoredStream(command.bytes(2), in: evaluation.store)
        guard stream.exists else { throw .noSuchKey }
        let limit = try entryLimit(command)
        let (history, all) = (stream.history, 0..<stream.count)
        let first = try stream.entries(all.prefix(1)).next()
        func write(_ name: String, _ number: some BinaryInteger) {
            evaluation.reply.bulk(name)
            evaluation.reply.integer(Int64(clamping: number))
        }
        func write(_ name: String, id: StreamID) {
            evaluation.reply.bulk(name)
            evaluation.reply.bulk(id.text)
        }
        evaluation.reply.map(pairs: limit == nil ? 10 : 9)
        write("length", stream.count)
        // Streams are not stored in radix trees here, but client libraries require both fields.
        write("radix-tree-keys", 0)
        write("radix-tree-nodes", 0)
        write("last-generated-id", id: history.lastID)
        write("max-deleted-entry-id", id: history.greatestDeletedID)
        write("entries-added", history.entriesAdded)
        write("recorded-first-entry-id", id: first?.id ?? .min)
        if let limit {
            evaluation.reply.bulk("entries")
            try StreamCommands.write(all.prefix(limit), of: stream, into: evaluation)
            evaluation.reply.bulk("groups")
            return evaluation.reply.array(count: 0)
        }
        write("groups", 0)
        let last = try stream.entries(all.suffix(1)).next()
        for (name, entry) in [("first-entry", first), ("last-entry", last)] {
            evaluation.reply.bulk(name)
            if let entry {
                try StreamCommands.write(entry, into: evaluation)
            } else {
                evaluation.reply.null()
            }
        }
    }

    /// The most entries to return; nil without the option FULL.
    private static func entryLimit(_ command: ParsedCommand) throws(DatabaseError) -> Int? {
        guard command.count > 3 else { return nil }
        guard command.argument(3, is: "FULL") else { throw .syntax }
        guard command.count > 4 else { return defaultCount }
        guard command.count == 6, command.argument(4, is: "COUNT") else { throw .syntax }
        let count = try command.int(5)
        return count < 0 ? defaultCount : count == 0 ? .max : count
    }
}
