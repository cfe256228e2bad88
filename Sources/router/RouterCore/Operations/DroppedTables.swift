// Operations whose table was dropped while they were in flight.
//
// The router may learn of the drop long after the name was reused. So a record is reported missing only if the name is
// still free. One lookup serves all operations on the table, since they began before it.

import KVBase
import RedisCommands
import ShardCore

struct DroppedTables: SessionComponent {
    struct State {
        /// Operations that wait to learn whether the table's name is free. The first receives the lookup.
        fileprivate var waiting: [TableID: [Destination]] = [:]
    }

    /// A retried write recreates the table, and a retried read finds what has the name now.
    static let tryAgain = DatabaseError(
        .overloaded, "the table was dropped; nothing applied")

    let session: ClientSession

    var isEmpty: Bool { session.droppedTablesState.waiting.isEmpty }

    func tableWasDropped(_ destination: Destination) {
        if let table = table(lookedUpBy: destination) { return resolve(table, isUnused: false) }
        let traits = commandID(destination.slot).traits
        guard traits.operationClass == .get || traits.isDelete && traits.target == .fields else {
            return responses.receive(destination, Self.tryAgain)
        }
        reportMissingIfNameIsFree(destination)
    }

    /// Precondition: the table of the slot's last operation has left the map.
    func reportMissingIfNameIsFree(_ destination: Destination) {
        let slot = replies[destination.slot]
        guard session.droppedTablesState.waiting[slot.table] == nil else {
            return session.droppedTablesState.waiting[slot.table]!.append(destination)
        }
        guard let name = router.core.formerName(of: slot.table) else {
            return responses.receive(destination, Self.tryAgain)
        }
        session.droppedTablesState.waiting[slot.table] = [destination]
        router.ask(about: slot.table) { [weak session] error in
            guard let session, session.isWaiting(for: destination) else { return }
            guard error == nil else {
                return session.droppedTables.resolve(slot.table, isUnused: false)
            }
            name.withUnsafeBytes { session.droppedTables.lookUp($0, slot, destination) }
        }
    }

    private func lookUp(
        _ name: UnsafeRawBufferPointer, _ slot: ReplyRing.Slot, _ destination: Destination
    ) {
        guard router.core.map.table(named: name) == nil else {
            return resolve(slot.table, isUnused: false)
        }
        guard let route = keyRoute(name) else {
            return resolve(slot.table, isUnused: true)
        }
        sender.look(at: name, route, .metadata, destination)
        // Other parts of the command may still have to find their table through the slot.
        if session.isWaiting(for: destination) {
            replies.recordDestination(slot.table, slot.shard, in: destination.slot)
        }
    }

    /// False unless the response is that of a lookup.
    func receiveLookup(_ destination: Destination, _ answer: OperationAnswer) -> Bool {
        guard !isEmpty, let table = table(lookedUpBy: destination) else { return false }
        let isMissing = !answer.isFound && !mayHaveFreedName(after: destination.slot)
        resolve(table, isUnused: answer.error == nil && (isMissing || answer.claimant == table))
        return true
    }

    /// Later commands have run meanwhile, and an earlier one must not see their effects.
    private func mayHaveFreedName(after slot: UInt32) -> Bool {
        let names = router.core.map.table(of: session.database)
        return (Int(slot &- replies.ring.head) + 1..<replies.ring.count).contains { offset in
            let later = replies.ring.head &+ UInt32(offset)
            return replies[later].table == names?.table.id
                && commandID(later).traits.operationClass != .get
        }
    }

    private func table(lookedUpBy destination: Destination) -> TableID? {
        session.droppedTablesState.waiting.first { $0.value[0] == destination }?.key
    }

    private func resolve(_ table: TableID, isUnused: Bool) {
        for destination in session.droppedTablesState.waiting.removeValue(forKey: table) ?? [] {
            if !isUnused {
                responses.receive(destination, Self.tryAgain)
            } else if destination.slot == scans.slot {
                scans.advance()
            } else {
                responses.receive(destination, .nothing)
            }
        }
    }
}
