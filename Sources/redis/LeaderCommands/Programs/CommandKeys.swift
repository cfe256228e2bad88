// The keys of a command and their permissions, as routers and leaders both need them.

import KVBase
import RESP
import RedisCommands
import SecurityCore

extension CommandSpec {
    /// Returns the command's first key, which determines its shard; nil if it has no key.
    public func firstKey(of command: ParsedCommand) -> Bytes? {
        if let findKeys { return findKeys(command).first.map(command.bytes) }
        return keyPosition > 0 ? command.bytes(keyPosition) : nil
    }

    /// Whether each of the command's keys passes `test`. Allocates nothing unless the positions depend on the arguments.
    @inlinable
    public func allKeys(of command: ParsedCommand, satisfy test: (UnsafeRawBufferPointer) -> Bool)
        -> Bool
    {
        if let findKeys { return findKeys(command).allSatisfy { test(command[$0]) } }
        return keyPositions(in: command.count)?.allSatisfy { test(command[$0]) } ?? true
    }

    /// Returns the permissions required on the command's key with the zero-based index `number`. They include read if
    /// an option makes the command return stored data.
    public func permissions(onName number: Int, of command: ParsedCommand) -> TablePermissions {
        permissions(onName: number).union(alsoReads?(command) == true ? .read : [])
    }
}

extension RESPWriter {
    public mutating func missingPermissions(
        _ wanted: TablePermissions, on name: UnsafeRawBufferPointer
    ) {
        let key = String(decoding: name.prefix(64), as: UTF8.self)
        error("NOPERM", "No permissions to access a key: '\(key)' requires \(wanted.text)")
    }
}
