// XREAD: the new entries of several streams.

import CollectionCore
import KVBase
import RESP
import RedisCommands

struct StreamRead {
    static let command = CommandFamily(.stream).command(
        "xread", -4, .reads,
        keys: .found(first: 0) { (try? StreamRead($0)).map { Array($0.keys) } ?? [] },
        "[COUNT count] [BLOCK milliseconds] STREAMS key [key ...] id [id ...]",
        "return the entries after the given IDs, or wait for one; $ stands for the last ID",
        timeout: { (command) throws(DatabaseError) in try StreamRead(command).timeout },
        run: { (command, evaluation) throws(DatabaseError) in
            try StreamRead(command).run(command, evaluation)
        })

    /// The positions of the keys. Their IDs follow them, in the same order.
    private var keys = 0..<0
    private var limit = Int.max
    private var timeout: Nanoseconds?

    private init(_ command: ParsedCommand) throws(DatabaseError) {
        for index in stride(from: 1, to: command.count, by: 2) {
            let following = command.count - index - 1
            guard following > 0 else { break }
            if command.argument(index, is: "STREAMS") {
                guard following % 2 == 0 else {
                    throw .invalid(
                        "Unbalanced XREAD list of streams: for each stream key an ID or '$' must be specified."
                    )
                }
                keys = index + 1..<index + 1 + following / 2
                return
            } else if command.argument(index, is: "COUNT") {
                let count = try command.int(index + 1)
                limit = count > 0 ? count : .max
            } else if command.argument(index, is: "BLOCK") {
                let count = try command.int(
                    index + 1, atLeast: .min, or: "timeout is not an integer or out of range")
                guard count >= 0 else { throw .invalid("timeout is negative") }
                timeout = ParsedCommand.timeout(milliseconds: Int64(count))
            } else {
                break
            }
        }
        throw .syntax
    }

    private func run(_ command: ParsedCommand, _ evaluation: Evaluation) throws(DatabaseError) {
        var found: [(key: Int, stream: StoredStream, range: Range<Int>)] = []
        var retry: [Bytes]?
        for key in keys {
            let stream = try StoredStream(command.bytes(key), in: evaluation.store)
            let index = key + keys.count
            if command.argument(index, is: "$") {
                if retry == nil { retry = (0..<command.count).map(command.bytes) }
                retry?[index] = Bytes(stream.history.lastID.text.utf8)
                continue
            }
            guard !command.argument(index, is: ">") else {
                throw .invalid(
                    "The > ID can be specified only when calling XREADGROUP using the GROUP <group>"
                        + " <consumer> option.")
            }
            let start = try stream.count(below: StreamID(command.slice(index)), orEqual: true)
            if start < stream.count {
                found.append((key, stream, (start..<stream.count).prefix(limit)))
            }
        }
        guard !found.isEmpty else {
            if timeout != nil {
                evaluation.wait = Wait(keys: keys.map(command.bytes), consumes: false, retry: retry)
            }
            return evaluation.reply.nullArray()
        }
        let isMap = evaluation.reply.version == .three
        if isMap {
            evaluation.reply.map(pairs: found.count)
        } else {
            evaluation.reply.array(count: found.count)
        }
        for (key, stream, range) in found {
            if !isMap { evaluation.reply.array(count: 2) }
            evaluation.reply.bulk(command[key])
            try StreamCommands.write(range, of: stream, into: evaluation)
        }
    }
}
