// XINFO, which reports the state of a stream that its entries do not show.

import CollectionCore
import KVBase
import RESP
import RedisCommands

struct StreamInfo {
    static let commands = [
        subcommand(
            "stream", -3, "key [FULL [COUNT count]]",
            "return the length, last ID and counters of a stream"
        ) { (info, command) throws(DatabaseError) in try info.writeStream(command) },
        subcommand("groups", 3, "key", "return the consumer groups of a stream") {
            (info, _) throws(DatabaseError) in try info.writeGroups()
        },
        subcommand("consumers", 4, "key group", "return the consumers of a group") {
            (info, command) throws(DatabaseError) in try info.writeConsumers(command)
        },
    ]

    /// The most entries in each list that XINFO STREAM FULL returns when COUNT is not given.
    private static let defaultCount = 10

    private let stream: StoredStream
    private let evaluation: Evaluation

    private static func subcommand(
        _ name: String, _ arity: Int, _ syntax: String, _ summary: String,
        run: @escaping @Sendable (StreamInfo, ParsedCommand) throws(DatabaseError) -> Void
    ) -> LeaderCommand {
        let spec = CommandSpec(
            name: "xinfo|\(name)", arity: arity, group: .stream, access: .reads, keyPosition: 2,
            syntax: syntax, summary: summary)
        return LeaderCommand(spec) { (command, evaluation) throws(DatabaseError) in
            let stream = try StoredStream(command.bytes(2), in: evaluation.store)
            guard stream.exists else { throw .noSuchKey }
            try run(StreamInfo(stream: stream, evaluation: evaluation), command)
        }
    }

    private func writeStream(_ command: ParsedCommand) throws(DatabaseError) {
        let limit = try Self.entryLimit(command)
        let (history, all) = (stream.history, 0..<stream.count)
        let first = try stream.entries(all.prefix(1)).next()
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
            return try writeFullGroups(limit: limit)
        }
        write("groups", try stream.groups.count())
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

    private func writeGroups() throws(DatabaseError) {
        try write(stream.groups.all()) { (group) throws(DatabaseError) in
            try beginMap(pairs: 6, named: group.name)
            write("consumers", try group.consumerCount())
            write("pending", try group.pendingCount())
            try write(group.progress, in: stream)
        }
    }

    private func writeConsumers(_ command: ParsedCommand) throws(DatabaseError) {
        guard let group = try stream.groups.find(command.slice(3)) else {
            return evaluation.writeMissingGroup(ofSubcommand: command)
        }
        try write(group.consumers()) { (consumer) throws(DatabaseError) in
            try beginMap(pairs: 4, named: consumer.name)
            write("pending", try group.pendingCount(of: consumer.name))
            write("idle", consumer.seenTime.age(at: evaluation.store.now))
            write("inactive", consumer.activeTime?.age(at: evaluation.store.now) ?? -1)
        }
    }

    private func writeFullGroups(limit: Int) throws(DatabaseError) {
        try write(stream.groups.all()) { (group) throws(DatabaseError) in
            try beginMap(pairs: 7, named: group.name)
            try write(group.progress, in: stream)
            try writePending(of: nil, in: group, limit: limit)
            evaluation.reply.bulk("consumers")
            try write(group.consumers()) { (consumer) throws(DatabaseError) in
                try beginMap(pairs: 5, named: consumer.name)
                write("seen-time", consumer.seenTime.milliseconds)
                write(
                    "active-time", consumer.activeTime.map { Int(clamping: $0.milliseconds) } ?? -1)
                try writePending(of: consumer.name, in: group, limit: limit)
            }
        }
    }

    /// Writes the number of pending entries of a group, or of `consumer` if given, and then the first `limit` of them.
    private func writePending(of consumer: ByteSlice?, in group: ConsumerGroup, limit: Int)
        throws(DatabaseError)
    {
        write("pel-count", try group.pendingCount(of: consumer))
        evaluation.reply.bulk("pending")
        try write(group.pending(of: consumer), limit: limit) { (entry) throws(DatabaseError) in
            evaluation.reply.array(count: consumer == nil ? 4 : 3)
            evaluation.write(entry.id)
            if consumer == nil { try evaluation.write(entry.consumer) }
            evaluation.write(Int(clamping: entry.deliveryTime.milliseconds))
            evaluation.reply.integer(entry.deliveryCount)
        }
    }

    // MARK: Fields

    private func write<Element>(
        _ elements: Elements<Element>, limit: Int = .max,
        _ body: (Element) throws(DatabaseError) -> Void
    ) throws(DatabaseError) {
        try evaluation.writeArray { () throws(DatabaseError) in
            var count = 0
            while count < limit, let element = try elements.next() {
                try body(element)
                try evaluation.checkReplySize()
                count += 1
            }
            return count
        }
    }

    private func beginMap(pairs: Int, named name: ByteSlice) throws(DatabaseError) {
        evaluation.reply.map(pairs: pairs)
        evaluation.reply.bulk("name")
        try evaluation.write(name)
    }

    private func write(_ progress: GroupProgress, in stream: StoredStream) throws(DatabaseError) {
        write("last-delivered-id", id: progress.lastDeliveredID)
        evaluation.reply.bulk("entries-read")
        if let count = progress.entriesRead {
            evaluation.reply.integer(count)
        } else {
            evaluation.reply.null()
        }
        // The lag is counted exactly. Redis derives it from the counters, which trimming and deletions make too high or
        // unknown.
        write(
            "lag", stream.count - (try stream.count(below: progress.lastDeliveredID, orEqual: true))
        )
    }

    private func write(_ name: String, _ number: some BinaryInteger) {
        evaluation.reply.bulk(name)
        evaluation.reply.integer(Int64(clamping: number))
    }

    private func write(_ name: String, id: StreamID) {
        evaluation.reply.bulk(name)
        evaluation.write(id)
    }

    /// Parses the options of XINFO STREAM, and returns the most entries to list; nil without the option FULL.
    private static func entryLimit(_ command: ParsedCommand) throws(DatabaseError) -> Int? {
        guard command.count > 3 else { return nil }
        guard command.argument(3, is: "FULL") else { throw .subcommandSyntax(command) }
        guard command.count > 4 else { return defaultCount }
        guard command.count == 6, command.argument(4, is: "COUNT") else {
            throw .subcommandSyntax(command)
        }
        let count = try command.int(5)
        return count < 0 ? defaultCount : count == 0 ? .max : count
    }
}
