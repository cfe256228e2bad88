// Stores commands in RESP and parses them again, for those that are deferred, queued or retried.

import KVBase
import RESP

extension ParsedCommand {
    /// The positions of all arguments after the command name. For a command that takes only keys, these are its keys.
    var names: Range<Int> { 1..<count }

    func encode(into bytes: inout Bytes) {
        CommandEncoder.appendHeader(count, to: &bytes)
        for position in 0..<count { CommandEncoder.append(argument: self[position], to: &bytes) }
    }
}

extension CommandReader {
    /// Parses the commands that `ParsedCommand.encode` wrote to `encoded`, and calls `body` with each.
    static func read(_ encoded: Bytes, _ body: (ParsedCommand) -> Void) {
        var reader = CommandReader()
        do throws(DatabaseError) {
            try encoded.withRawBytes { (bytes) throws(DatabaseError) in
                try reader.receive(bytes) { command in
                    if case .command(let command) = command { body(command) }
                    return true
                }
            }
        } catch {
            preconditionFailure(
                "internal error: cannot parse a previously parsed command: \(error.message)")
        }
    }
}

extension UnsafeRawBufferPointer {
    static var noBytes: UnsafeRawBufferPointer { UnsafeRawBufferPointer(start: nil, count: 0) }
}
