// The keys of WATCH commands that have not succeeded.

import KVBase
import RESP
import RedisCommands

/// Remembers the keys whose WATCH failed. EXEC aborts only if the connection has used such a key since, because
/// libraries return a connection to their pool without UNWATCH after an error.
///
/// Every WATCH counts as failed until `confirm`, so no path that refuses it can leave its keys unguarded.
struct FailedWatches {
    /// By the hash of a key: whether a later command has named it.
    private var isUsed: [UInt64: Bool] = [:]
    /// There were too many keys to remember.
    private var hasOverflowed = false

    var abortsTransaction: Bool { hasOverflowed || isUsed.values.contains(true) }

    /// Call for each command before any check. `isQueued`: it follows MULTI.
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
