// Operations whose table was dropped while they were on their way.
//
// This router may have heard of the drop late, when the name had long been given to something else. So "there is no record"
// is answered only if the name is free afterwards. One look tells for all operations on the table: they all began before it.

import KVBase
import RouterCore
import ShardCore
import ValueCore

extension ClientSession {
    /// A write that comes again recreates the table; a read that comes again finds what has the
    /// name now.
    private static let tableWasDropped = DatabaseError(
        .overloaded, "the table was dropped; nothing applied")

    func answerDropped(_ destination: Destination) {
        if let table = lookedAfter(by: destination) { return nameIsKnown(of: table, isFree: false) }
        let id = CommandID(rawValue: replies[destination.slot].kind)!
        guard id.operationClass == .get || id == .hdel else {
            return answer(destination, Self.tableWasDropped)
        }
        findNothingIfNameIsFree(destination)
    }

    /// Precondition: the table that the slot's last operation was on has left the map.
    func findNothingIfNameIsFree(_ destination: Destination) {
        let slot = replies[destination.slot]
        let table = slot.table
        guard readsOfDropped[table] == nil else {
            return readsOfDropped[table]!.append(destination)
        }
        guard let name = router.core.formerName(of: table) else {
            return answer(destination, Self.tableWasDropped)
        }
        readsOfDropped[table] = [destination]
        router.ask(about: table) { [weak self] error in
            guard let self, isWaiting(for: destination) else { return }
            name.withUnsafeBytes { name in
                guard error == nil, router.core.map.table(named: name) == nil else {
                    return nameIsKnown(of: table, isFree: false)
                }
                guard let route = router.core.map.route(ofName: name) else {
                    return nameIsKnown(of: table, isFree: true)
                }
                submit(.look, .withoutValue, nil, route, name, Self.nothing, destination)
                // Other parts of the command may yet have to find their table by the slot.
                if isWaiting(for: destination) {
                    replies.recordDestination(table, slot.shard, in: destination.slot)
                }
            }
        }
    }

    /// True when the answer is that of a look at the name of a dropped table.
    func takesAsLook(_ destination: Destination, _ answer: OperationAnswer) -> Bool {
        guard let table = lookedAfter(by: destination) else { return false }
        let isMissing = !answer.isFound && !mayHaveFreedName(behind: destination.slot)
        nameIsKnown(
            of: table, isFree: answer.error == nil && (isMissing || answer.claimant == table))
        return true
    }

    /// Later commands have gone on meanwhile, and an earlier one must not see what they did.
    private func mayHaveFreedName(behind slot: UInt32) -> Bool {
        let names = ClusterMap.namesTable.withUnsafeBytes { router.core.map.table(named: $0) }
        return (Int(slot &- ring.head) + 1..<ring.count).contains { offset in
            let later = replies[ring.head &+ UInt32(offset)]
            return later.table == names?.table.id
                && CommandID(rawValue: later.kind)?.operationClass != .get
        }
    }

    private func lookedAfter(by destination: Destination) -> TableID? {
        readsOfDropped.first { $0.value[0] == destination }?.key
    }

    private func nameIsKnown(of table: TableID, isFree: Bool) {
        for destination in readsOfDropped.removeValue(forKey: table) ?? [] {
            if !isFree {
                answer(destination, Self.tableWasDropped)
            } else if destination.slot == walk?.slot {
                finishWalkIfDone()
            } else {
                answer(destination, .nothing)
            }
        }
    }
}
