// Permission checks that routers and scripts share.

import RESP
import RedisCommands
import SecurityCore

extension CommandSpec {
    /// Includes the permission to read, if an option makes a write return the old value.
    public func rights(onName number: Int, of command: ParsedCommand) -> TablePermissions {
        // Options follow the required arguments.
        guard let readOption,
            (abs(arity)..<command.count).contains(where: { command.argument($0, is: readOption) })
        else { return rights(onName: number) }
        return rights(onName: number).union(.read)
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
