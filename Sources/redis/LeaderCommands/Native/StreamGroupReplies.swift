// What the commands on consumer groups share. Programs look for the error codes and messages of Redis.

import CollectionCore
import KVBase
import RESP

/// A stream, opened together with one of its consumer groups.
struct GroupedStream {
    let stream: StoredStream
    var group: ConsumerGroup

    /// Opens the stream named by the argument at `position`, and its group named by the argument at position `name`.
    /// Nil if either is missing.
    init?(_ command: ParsedCommand, key position: Int, group name: Int, in store: any RecordStore)
        throws(DatabaseError)
    {
        stream = try StoredStream(command.bytes(position), in: store)
        guard let group = try stream.groups.find(command.slice(name)) else { return nil }
        self.group = group
    }
}

extension Timestamp {
    /// Returns the milliseconds from this time until `now`; 0 if this time is later, as when a leader with a faster
    /// clock recorded it.
    func age(at now: Timestamp) -> Int {
        Int(clamping: now.milliseconds - Swift.min(milliseconds, now.milliseconds))
    }
}

extension ParsedCommand {
    /// Returns the first 128 bytes of the argument at `position` in single quotes, for an error message.
    func quoted(_ position: Int) -> String {
        "'\(String(decoding: self[position].prefix(128), as: UTF8.self))'"
    }
}

extension DatabaseError {
    /// The error for wrong options of a subcommand, such as XGROUP CREATE.
    static func subcommandSyntax(_ command: ParsedCommand) -> DatabaseError {
        .invalid(
            "unknown subcommand or wrong number of arguments for \(command.quoted(1))."
                + " Try \(command.text(0).uppercased()) HELP.")
    }
}

/// Replies of the consumer group commands. `DatabaseError` has no code for NOGROUP, so such an error is written as a
/// reply instead of thrown. That undoes nothing, so it must precede the command's writes.
extension Evaluation {
    func writeMissingKeyOrGroup(_ command: ParsedCommand, key: Int, group: Int, suffix: String = "")
    {
        reply.error(
            "NOGROUP",
            "No such key \(command.quoted(key)) or consumer group \(command.quoted(group))\(suffix)"
        )
    }

    /// Writes the NOGROUP error for a subcommand whose key (argument 2) lacks the group named by argument 3.
    func writeMissingGroup(ofSubcommand command: ParsedCommand) {
        reply.error(
            "NOGROUP",
            "No such consumer group \(command.quoted(3)) for key name \(command.quoted(2))")
    }

    func write(_ id: StreamID) { reply.bulk(id.text) }

    /// Writes an array whose length is not known in advance. `body` writes the elements and returns their number.
    func writeArray(_ body: () throws(DatabaseError) -> Int) throws(DatabaseError) {
        try writeCounted(body) { $0.array(count: $1) }
    }

    /// Writes a reply whose header depends on its content. `body` writes the content and returns a count; `header` gets
    /// that count, and its output is placed before the content.
    func writeCounted(
        _ body: () throws(DatabaseError) -> Int, header: (inout RESPWriter, Int) -> Void
    ) throws(DatabaseError) {
        var outer = RESPWriter(version: reply.version)
        swap(&outer, &reply)
        let count = try body()
        header(&outer, count)
        reply.take().withUnsafeBytes { outer.append(encoded: $0) }
        reply = outer
        try checkReplySize()
    }
}
