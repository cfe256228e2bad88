// XACK and XPENDING, which remove and list the pending entries of a consumer group.

import CollectionCore
import KVBase
import RESP
import RedisCommands

enum StreamPendingCommands {
    static let all: [LeaderCommand] = [
        CommandFamily(.stream).command(
            "xack", -4, .writes, "key group id [id ...]",
            "acknowledge entries; returns how many were pending", run: acknowledge),
        CommandFamily(.stream).command(
            "xpending", -3, .reads, "key group [[IDLE milliseconds] start end count [consumer]]",
            "return a summary or a range of the pending entries of a consumer group", run: list),
    ]

    /// The arguments of the extended form of XPENDING.
    private struct Filter {
        var idleMin = 0
        let limit: Int
        /// The range of IDs to list; nil if its end precedes its start.
        let ids: ClosedRange<StreamID>?
        let consumer: ByteSlice?

        init(_ command: ParsedCommand) throws(DatabaseError) {
            guard (6...9).contains(command.count) else { throw .syntax }
            var start = 3
            if command.argument(3, is: "IDLE") {
                idleMin = try command.int(4)
                guard command.count >= 8 else { throw .syntax }
                start = 5
            }
            limit = try command.int(start + 2)
            let first = try StreamID(bound: command.slice(start), isUpper: false)
            let last = try StreamID(bound: command.slice(start + 1), isUpper: true)
            ids = first <= last ? first...last : nil
            consumer = start + 3 < command.count ? command.slice(start + 3) : nil
        }
    }

    private static func acknowledge(_ command: ParsedCommand, _ evaluation: Evaluation)
        throws(DatabaseError)
    {
        guard let opened = try GroupedStream(command, key: 1, group: 2, in: evaluation.store) else {
            return evaluation.write(0)
        }
        var count = 0
        for position in 3..<command.count
        where try opened.group.removePending(StreamID(command.slice(position))) {
            count += 1
        }
        try opened.stream.save()
        evaluation.write(count)
    }

    private static func list(_ command: ParsedCommand, _ evaluation: Evaluation)
        throws(DatabaseError)
    {
        let filter = command.count > 3 ? try Filter(command) : nil
        guard let opened = try GroupedStream(command, key: 1, group: 2, in: evaluation.store) else {
            return evaluation.writeMissingKeyOrGroup(command, key: 1, group: 2)
        }
        guard let filter else { return try writeSummary(of: opened.group, into: evaluation) }
        guard let ids = filter.ids else { return evaluation.reply.array(count: 0) }
        let entries = try opened.group.pending(in: ids, of: filter.consumer)
        try evaluation.writeArray { () throws(DatabaseError) in
            var count = 0
            while count < filter.limit, let entry = try entries.next() {
                let idle = entry.deliveryTime.age(at: evaluation.store.now)
                guard idle >= filter.idleMin else { continue }
                evaluation.reply.array(count: 4)
                evaluation.write(entry.id)
                try evaluation.write(entry.consumer)
                evaluation.write(idle)
                evaluation.reply.integer(entry.deliveryCount)
                count += 1
            }
            return count
        }
    }

    private static func writeSummary(of group: ConsumerGroup, into evaluation: Evaluation)
        throws(DatabaseError)
    {
        evaluation.reply.array(count: 4)
        evaluation.write(try group.pendingCount())
        guard let first = try group.pending().next(),
            let last = try group.pending(reversed: true).next()
        else {
            evaluation.reply.null()
            evaluation.reply.null()
            return evaluation.reply.nullArray()
        }
        evaluation.write(first.id)
        evaluation.write(last.id)
        let consumers = try group.consumers()
        try evaluation.writeArray { () throws(DatabaseError) in
            var listed = 0
            while let consumer = try consumers.next() {
                let count = try group.pendingCount(of: consumer.name)
                guard count > 0 else { continue }
                evaluation.reply.array(count: 2)
                try evaluation.write(consumer.name)
                evaluation.reply.bulk("\(count)")
                listed += 1
            }
            return listed
        }
    }
}
