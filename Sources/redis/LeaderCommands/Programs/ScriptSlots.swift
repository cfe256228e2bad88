import KVBase
import RESP
import RedisCommands
import ShardCore

/// Why a sharded database would stop a script whose declared keys share a hash slot. Raw values are sent and logged.
public enum ShardingObstacle: UInt8, Sendable {
    /// It uses a key outside the slot of its declared keys.
    case undeclaredKey = 1
    /// It calls a command that covers the whole database.
    case keyspaceCommand = 2
}

/// Follows the calls of a script in an unsharded database, to find out whether a sharded one would allow them.
struct ScriptSlots {
    private var slot: UInt16?
    /// False once the outcome for the current script is known, which spares its other calls the check.
    private var isFollowing = false
    private var obstacle: ShardingObstacle?

    /// Starts on a script that declares the arguments at `keys`. Routers count those that declare several slots.
    mutating func begin(_ command: ParsedCommand, keys: Range<Int>) {
        let first = keys.first.map { HashSlot.of(command[$0]) }
        (slot, obstacle) = (first, nil)
        isFollowing = keys.dropFirst().allSatisfy { HashSlot.of(command[$0]) == first }
    }

    /// Checks a call of a command on keys. Precondition: `spec` accepts its number of arguments.
    mutating func observe(_ command: ParsedCommand, _ spec: CommandSpec) {
        guard isFollowing, !spec.allKeys(of: command, satisfy: { HashSlot.of($0) == slot }) else {
            return
        }
        (isFollowing, obstacle) = (false, .undeclaredKey)
    }

    /// Checks a call of a command that names no key.
    mutating func observeKeyless(_ command: ParsedCommand) {
        guard isFollowing,
            command.argument(0, is: "KEYS") || command.argument(0, is: "SCAN")
                || command.argument(0, is: "DBSIZE")
        else { return }
        (isFollowing, obstacle) = (false, .keyspaceCommand)
    }

    /// Returns the obstacle of the last script, once.
    mutating func takeObstacle() -> ShardingObstacle? { obstacle.take() }
}
