// Applies a change of permissions to the commands that a session has accepted, but that have not taken effect yet.
//
// A deferred command needs nothing from here: it passes through the dispatcher again.

import KVBase
import RESP
import RedisCommands
import SecurityCore
import ShardCore

struct Reauthorization: SessionComponent {
    let session: ClientSession

    func accountDidChange(from former: Account) {
        let current = session.account
        guard !replies.ring.isEmpty, former.rules != current?.rules || former.role != current?.role
        else { return }
        // Their owners check the permissions before they send them again.
        router.core.recallPlanned(of: session.client) { _ in true }
        router.core.recallForbidden(of: session.client) { table, key, isWrite in
            let name = table.database == nil ? Bytes(table.name.utf8) : Bytes(key)
            let wanted: TablePermissions = isWrite ? .write : .read
            // The router also reads keys for its own purposes, which never needed a permission.
            return former.rights.cover(wanted, on: name)
                && current?.rights.cover(wanted, on: name) != true
        }
        programs.reauthorize()
    }

    /// For a command that was accepted earlier, and is about to be sent again or to continue.
    func denial(of command: ParsedCommand) -> Denial? {
        guard let id = CommandTable.find(command) else { return nil }
        if let denial = session.denial(of: command, id) { return denial }
        guard let index = id.definition.variants.firstIndex(where: { $0.applies(command) }) else {
            return nil
        }
        let variant = CommandID(rawValue: id.definition.variantIDs.lowerBound + UInt16(index))
        return session.denial(
            of: variant.spec.rights(onName: 0), on: command[id.definition.spec.keyPosition])
    }
}
