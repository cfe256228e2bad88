import KVBase
import RESP
import RedisCommands
import ShardCore

/// Why a sharded database would stop a script whose declared keys share a hash slot. Raw values are sent and logged.
public enum ShardingObstacle: UInt8, Sendable {
    /// The script uses a key outside the slot of its declared keys.
    case undeclaredKey = 1
    /// The script calls KEYS, SCAN or DBSIZE, which cover the whole database.
    case keyspaceCommand = 2
}

/// Observes the commands that a script calls in an unsharded database, to find out whether a sharded database would
/// allow them.
struct ScriptSlots {
    private var slot: UInt16?
    /// Whether the current script's calls are still being checked. False once its outcome is known.
    private var isFollowing = false
    private var obstacle: ShardingObstacle?

    /// Starts checking a script whose declared keys are the arguments at the positions `keys`. A script whose declared
    /// keys span several slots is not checked, since routers count such scripts themselves.
    mutating func begin(_ command: ParsedCommand, keys: Range<Int>) {
        let first = keys.first.map { HashSlot.of(command[$0]) }
        (slot, obstacle) = (first, nil)
        isFollowing = keys.dropFirst().allSatisfy { HashSlot.of(command[$0]) == first }
    }

    /// Records an obstacle if `command`, which the script calls, uses a key outside the declared slot. Precondition:
    /// `spec` accepts its number of arguments.
    mutating func observe(_ command: ParsedCommand, _ spec: CommandSpec) {
        guard isFollowing, !spec.allKeys(of: command, satisfy: { HashSlot.of($0) == slot }) else {
            return
        }
        (isFollowing, obstacle) = (false, .undeclaredKey)
    }

    /// Records an obstacle if `command`, which the script calls and which names no key, is KEYS, SCAN or DBSIZE.
    mutating func observeKeyless(_ command: ParsedCommand) {
        guard isFollowing,
            command.argument(0, is: "KEYS") || command.argument(0, is: "SCAN")
                || command.argument(0, is: "DBSIZE")
        else { return }
        (isFollowing, obstacle) = (false, .keyspaceCommand)
    }

    /// Returns and clears the reason why the last script would fail in a sharded database; nil if none was found.
    mutating func takeObstacle() -> ShardingObstacle? { obstacle.take() }
}
