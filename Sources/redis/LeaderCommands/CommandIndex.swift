// Finds a command by the name in its arguments, without allocating.

import KVBase
import RESP
import RedisCommands

struct CommandIndex: Sendable {
    private struct Row {
        var name: Bytes
        /// The name of the subcommand; empty for a top-level command.
        var subcommand: Bytes
        var command: LeaderCommand
    }

    private static let bucketCount = 1_024
    private static let nameBytesMax = 32

    private var buckets = [[Row]](repeating: [], count: bucketCount)

    init(_ commands: [LeaderCommand]) {
        for command in commands {
            let words = command.spec.name.utf8.split(separator: UInt8(ascii: "|")).map(Bytes.init)
            buckets[words[0].withUnsafeBytes(Self.bucket)].append(
                Row(name: words[0], subcommand: words.count > 1 ? words[1] : [], command: command))
        }
    }

    func find(_ command: ParsedCommand) -> LeaderCommand? {
        guard command[0].count <= Self.nameBytesMax else { return nil }
        return buckets[Self.bucket(of: command[0])].first { row in
            Self.matches(command[0], row.name)
                && (row.subcommand.isEmpty
                    || command.count > 1 && Self.matches(command[1], row.subcommand))
        }?.command
    }

    private static func bucket(of name: UnsafeRawBufferPointer) -> Int {
        name.reduce(0) { ($0 * 31 + Int(lowercase($1))) % bucketCount }
    }

    private static func matches(_ argument: UnsafeRawBufferPointer, _ name: Bytes) -> Bool {
        argument.elementsEqual(name) { lowercase($0) == $1 }
    }

    private static func lowercase(_ byte: UInt8) -> UInt8 {
        byte >= UInt8(ascii: "A") && byte <= UInt8(ascii: "Z") ? byte | 0x20 : byte
    }
}
