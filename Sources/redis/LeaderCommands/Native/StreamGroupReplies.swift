// What the commands on consumer groups share. Programs look for the error codes and messages of Redis.

import CollectionCore
import KVBase
import RESP

/// A stream, opened together with one of its consumer groups.
struct GroupedStream {
    let stream: StoredStream
    var group: ConsumerGroup

    /// Opens the key at `position` and the group `name`. Nil if either is missing.
    init?(_ command: ParsedCommand, key position: Int, group name: Int, in store: any RecordStore)
        throws(DatabaseError)
    {
        stream = try StoredStream(command.bytes(position), in: store)
        guard let group = try stream.groups.find(command.slice(name)) else { return nil }
        self.group = group
    }
}

extension Timestamp {
    /// The milliseconds until `now`; 0 if a leader with a faster clock has recorded this time.
    func age(at now: Timestamp) -> Int {
        Int(clamping: now.milliseconds - Swift.min(milliseconds, now.milliseconds))
    }
}

extension ParsedCommand {
    /// The argument, shortened for an error message.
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

/// `DatabaseError` has no code for NOGROUP, so these errors are replies. They must precede the command's writes.
extension Evaluation {
    func writeMissingKeyOrGroup(_ command: ParsedCommand, key: Int, group: Int, suffix: String = "")
    {
        reply.error(
            "NOGROUP",
            "No such key \(command.quoted(key)) or consumer group \(command.quoted(group))\(suffix)"
        )
    }

    /// Writes the error of a subcommand whose key, argument 2, lacks the group in argument 3.
    func writeMissingGroup(ofSubcommand command: ParsedCommand) {
        reply.error(
            "NOGROUP",
            "No such consumer group \(command.quoted(3)) for key name \(command.quoted(2))")
    }

    func write(_ id: StreamID) { reply.bulk(id.text) }

    /// Writes an array whose elements `body` writes, and whose length it returns.
    func writeArray(_ body: () throws(DatabaseError) -> Int) throws(DatabaseError) {
        try writeCounted(body) { $0.array(count: $1) }
    }

    /// Writes what `body` writes, after a header that depends on the count that it returns.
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
