import KVBase
import RESP
import RedisCommands

/// Remembers the keys whose WATCH failed. EXEC aborts only if the connection has used such a key since, because
/// libraries return a connection to their pool without UNWATCH after an error.
///
/// Every WATCH counts as failed until `confirm`, so no path that refuses it can leave its keys unguarded.
struct FailedWatches {
    /// For the hash of each key whose WATCH has not succeeded, whether a later command has named the key.
    private var isUsed: [UInt64: Bool] = [:]
    /// Whether there were too many keys to remember, which makes EXEC abort.
    private var hasOverflowed = false

    var abortsTransaction: Bool { hasOverflowed || isUsed.values.contains(true) }

    /// For WATCH, records its keys as unconfirmed. For any other command, marks the unconfirmed keys that it names as
    /// used. Call for each command before any check. `isQueued` means that the command follows MULTI.
    mutating func observe(_ command: ParsedCommand, isQueued: Bool) {
        if command.argument(0, is: "WATCH") {
            for position in command.names where !isQueued && !hasOverflowed {
                let key = stableHash(command[position])
                isUsed[key] = isUsed[key] ?? false
                hasOverflowed = isUsed.count > 2 * Limits.atomicOperationsMax
            }
        } else if !isUsed.isEmpty, let spec = CommandTable.find(command)?.spec,
            spec.accepts(command.count)
        {
            for position in spec.keyPositions(of: command) {
                isUsed[stableHash(command[position])]? = true
            }
        }
    }

    mutating func confirm(_ key: Bytes) {
        isUsed[key.withUnsafeBytes { stableHash($0) }] = nil
    }
}
