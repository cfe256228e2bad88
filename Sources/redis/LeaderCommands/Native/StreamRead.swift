// XREAD: the new entries of several streams.

import CollectionCore
import KVBase
import RESP
import RedisCommands
import ValueCore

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
        let store = evaluation.store
        var retryIDs: [Bytes] = []
        for key in keys {
            let index = key + keys.count
            let id = command.slice(index)
            // The client stays blocked while the key has another type.
            if evaluation.isRetry, try store.value(of: command.bytes(key))?.kind != .stream {
                retryIDs.append(Bytes(id))
                continue
            }
            let stream = try StoredStream(command.bytes(key), in: store)
            if command.argument(index, is: "$") {
                retryIDs.append(Bytes(stream.history.lastID.text.utf8))
                continue
            }
            guard !command.argument(index, is: ">") else {
                throw .invalid(
                    "The > ID can be specified only when calling XREADGROUP using the GROUP <group>"
                        + " <consumer> option.")
            }
            retryIDs.append(Bytes(id))
            let start = try stream.count(below: StreamID(id), orEqual: true)
            if start < stream.count {
                found.append((key, stream, (start..<stream.count).prefix(options.limit)))
            }
        }
        guard !found.isEmpty else {
            if options.timeout != nil {
                let retry = (0..<keys.upperBound).map(command.bytes) + retryIDs
                let isUnchanged = retry.indices.allSatisfy { command[$0].elementsEqual(retry[$0]) }
                evaluation.wait = Wait(
                    keys: keys.map(command.bytes), role: .reader, retry: isUnchanged ? nil : retry
                )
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
