// XGROUP and KV.XRESTORE, which manage the consumer groups of a stream.

import CollectionCore
import KVBase
import RESP
import RedisCommands

enum StreamGroupCommands {
    static let all: [LeaderCommand] = [
        subcommand(
            "create", -5, "key group id [MKSTREAM] [ENTRIESREAD count]",
            "create a consumer group that reads the entries after an ID; $ stands for the last ID",
            run: create),
        subcommand(
            "setid", -5, "key group id [ENTRIESREAD count]",
            "set the ID after which a consumer group reads", run: setID),
        subcommand(
            "destroy", 4, "key group", "delete a consumer group with its pending entries",
            run: destroy),
        subcommand(
            "createconsumer", 5, "key group consumer", "add a consumer to a group",
            run: createConsumer),
        subcommand(
            "delconsumer", 5, "key group consumer",
            "delete a consumer with its pending entries; returns their number", run: deleteConsumer),
        CommandFamily(.rangekeeper).command(
            "kv.xrestore", -5, .writes,
            "key group id count [CONSUMER consumer milliseconds] [PENDING id consumer milliseconds count]",
            "write a consumer group, as an import does; both options can be repeated",
            run: restore),
    ]

    private static let missingKey = DatabaseError.invalid(
        "The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use"
            + " the MKSTREAM option to create an empty stream automatically.")

    private static func subcommand(
        _ name: String, _ arity: Int, _ syntax: String, _ summary: String,
        run: @escaping LeaderCommand.Body
    ) -> LeaderCommand {
        LeaderCommand(
            CommandSpec(
                name: "xgroup|\(name)", arity: arity, group: .stream, access: .writes,
                keyPosition: 2, syntax: syntax, summary: summary),
            run: run)
    }

    private static func create(_ command: ParsedCommand, _ evaluation: Evaluation)
        throws(DatabaseError)
    {
        let (entriesRead, createsStream) = try options(command, creates: true)
        let stream = try StoredStream(command.bytes(2), in: evaluation.store)
        guard stream.exists || createsStream else { throw missingKey }
        guard command.count <= 8 else { throw .subcommandSyntax(command) }
        let id =
            command.argument(4, is: "$") ? stream.history.lastID : try StreamID(command.slice(4))
        guard try stream.groups.find(command.slice(3)) == nil else {
            return evaluation.reply.error("BUSYGROUP", "Consumer Group name already exists")
        }
        try stream.groups.create(
            command.slice(3), GroupProgress(lastDeliveredID: id, entriesRead: entriesRead))
        try stream.save()
        evaluation.reply.ok()
    }

    private static func setID(_ command: ParsedCommand, _ evaluation: Evaluation)
        throws(DatabaseError)
    {
        let entriesRead = try options(command, creates: false).entriesRead
        try change(command, evaluation) { (stream, group) throws(DatabaseError) in
            guard command.count <= 7 else { throw .subcommandSyntax(command) }
            let id =
                if command.argument(4, is: "$") {
                    stream.history.lastID
                } else if command.argument(4, is: "-") {
                    StreamID.min
                } else if command.argument(4, is: "+") {
                    StreamID.max
                } else {
                    try StreamID(command.slice(4))
                }
            try group.setProgress(GroupProgress(lastDeliveredID: id, entriesRead: entriesRead))
            evaluation.reply.ok()
        }
    }

    private static func destroy(_ command: ParsedCommand, _ evaluation: Evaluation)
        throws(DatabaseError)
    {
        let stream = try StoredStream(command.bytes(2), in: evaluation.store)
        guard stream.exists else { throw missingKey }
        evaluation.write(try stream.groups.destroy(command.slice(3)))
        try stream.save()
    }

    private static func createConsumer(_ command: ParsedCommand, _ evaluation: Evaluation)
        throws(DatabaseError)
    {
        try change(command, evaluation) { (_, group) throws(DatabaseError) in
            let isNew = try !group.hasConsumer(command.slice(4))
            if isNew { try group.recordAttempt(of: command.slice(4), at: evaluation.store.now) }
            evaluation.write(isNew)
        }
    }

    private static func deleteConsumer(_ command: ParsedCommand, _ evaluation: Evaluation)
        throws(DatabaseError)
    {
        try change(command, evaluation) { (_, group) throws(DatabaseError) in
            evaluation.write(try group.remove(consumer: command.slice(4)))
        }
    }

    /// Runs KV.XRESTORE, which creates or updates a consumer group with its consumers and pending entries. It is
    /// idempotent. Unlike XCLAIM with FORCE, it also restores pending entries whose stream entries are deleted.
    private static func restore(_ command: ParsedCommand, _ evaluation: Evaluation)
        throws(DatabaseError)
    {
        func natural(_ position: Int) throws(DatabaseError) -> Int {
            try command.int(position, atLeast: 0, or: "value is out of range, must be positive")
        }
        func time(_ position: Int) throws(DatabaseError) -> Timestamp {
            min(Timestamp(milliseconds: UInt64(try natural(position))), evaluation.store.now)
        }
        let progress = GroupProgress(
            lastDeliveredID: try StreamID(command.slice(3)),
            entriesRead: try entriesRead(command, at: 4))
        let stream = try StoredStream(command.bytes(1), in: evaluation.store)
        var group = try stream.groups.findOrCreate(command.slice(2))
        try group.setProgress(progress)
        var index = 5
        while index < command.count {
            if command.argument(index, is: "CONSUMER"), index + 2 < command.count {
                try group.recordActivity(of: command.slice(index + 1), at: time(index + 2))
                index += 3
            } else if command.argument(index, is: "PENDING"), index + 4 < command.count {
                try group.restore(
                    PendingEntry(
                        id: StreamID(command.slice(index + 1)), consumer: command.slice(index + 2),
                        deliveryTime: time(index + 3), deliveryCount: Int64(natural(index + 4))))
                index += 5
            } else {
                throw .syntax
            }
        }
        try stream.save()
        evaluation.reply.ok()
    }

    /// Runs `body` on the group that an XGROUP subcommand names, and saves the stream. Throws if the key is missing,
    /// and replies with NOGROUP if the group is missing.
    private static func change(
        _ command: ParsedCommand, _ evaluation: Evaluation,
        _ body: (StoredStream, inout ConsumerGroup) throws(DatabaseError) -> Void
    ) throws(DatabaseError) {
        let stream = try StoredStream(command.bytes(2), in: evaluation.store)
        guard stream.exists else { throw missingKey }
        guard var group = try stream.groups.find(command.slice(3)) else {
            return evaluation.writeMissingGroup(ofSubcommand: command)
        }
        try body(stream, &group)
        try stream.save()
    }

    /// Parses the options of CREATE or SETID.
    private static func options(_ command: ParsedCommand, creates: Bool) throws(DatabaseError) -> (
        entriesRead: Int64?, createsStream: Bool
    ) {
        var found: (entriesRead: Int64?, createsStream: Bool) = (nil, false)
        var index = 5
        while index < command.count {
            if creates, command.argument(index, is: "MKSTREAM") {
                found.createsStream = true
            } else if command.argument(index, is: "ENTRIESREAD"), index + 1 < command.count {
                index += 1
                found.entriesRead = try entriesRead(command, at: index)
            } else {
                throw .subcommandSyntax(command)
            }
            index += 1
        }
        return found
    }

    private static func entriesRead(_ command: ParsedCommand, at position: Int)
        throws(DatabaseError) -> Int64?
    {
        let count = try command.int(position)
        guard count >= -1 else { throw .invalid("value for ENTRIESREAD must be positive or -1") }
        return count < 0 ? nil : Int64(count)
    }
}
