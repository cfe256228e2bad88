// XREAD: the new entries of several streams.

import CollectionCore
import KVBase
import RESP
import RedisCommands

enum StreamRead {
    static let command = CommandFamily(.stream).command(
        "xread", -4, .reads,
        keys: .found(first: 0) { StreamReadOptions.keys(of: $0, inGroup: false) },
        "[COUNT count] [BLOCK milliseconds] STREAMS key [key ...] id [id ...]",
        "return the entries after the given IDs, or wait for one; $ stands for the last ID",
        timeout: { (command) throws(DatabaseError) in
            try StreamReadOptions(command, inGroup: false).timeout
        }, run: run)

    private static func run(_ command: ParsedCommand, _ evaluation: Evaluation)
        throws(DatabaseError)
    {
        let options = try StreamReadOptions(command, inGroup: false)
        let keys = options.keys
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
                found.append((key, stream, (start..<stream.count).prefix(options.limit)))
            }
        }
        guard !found.isEmpty else {
            if options.timeout != nil {
                evaluation.wait = Wait(keys: keys.map(command.bytes), consumes: false, retry: retry)
            }
            return evaluation.reply.nullArray()
        }
        evaluation.reply.streams(count: found.count)
        for (key, stream, range) in found {
            evaluation.reply.stream(command[key])
            try StreamCommands.write(range, of: stream, into: evaluation)
        }
    }
}
