import CollectionCore
import KVBase
import RESP
import RedisCommands
import SecurityCore

/// `kv.size`, the leader's part of MEMORY USAGE, which measures a key. Only routers send it.
public enum KeySize {
    /// Returns the command that measures `key` and replies as MEMORY USAGE does. `samples` must be positive.
    public static func measure(_ key: Bytes, samples: Int) -> [Bytes] {
        [Bytes(spec.name.utf8), key, Bytes(String(samples).utf8)]
    }

    static let command = LeaderCommand(spec) { (command, evaluation) throws(DatabaseError) in
        guard let samples = command.integer(2), samples > 0 else {
            throw .invalid("the number of samples must be positive")
        }
        let size = try evaluation.store.byteCount(of: command.bytes(1), samples: Int(samples))
        if let size { evaluation.reply.integer(Int64(size)) } else { evaluation.reply.null() }
    }

    private static let spec = CommandSpec(
        name: "kv.size", arity: 3, group: .rangekeeper, access: .names(.read), keyPosition: 1,
        summary: "")
}
