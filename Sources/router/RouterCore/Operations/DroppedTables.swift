import KVBase
import RedisCommands
import ShardCore

/// Answers operations whose table was dropped while they were in flight.
///
/// The router may learn of the drop long after the table's name was reused. So a record is reported missing only if the
/// name is still unused. One lookup of the name serves all waiting operations on the table, since they began before the
/// lookup.
final class DroppedTables {
    /// The retryable error for an operation on a dropped table. A retry finds whatever has the name now.
    static let tryAgain = DatabaseError(
        .overloaded, "the table was dropped; nothing applied")

    private let router: Router
    private let keyspace: Keyspace
    private let pipeline: Pipeline
    private let sender: OperationSender

    /// For each dropped table, the operations that wait to learn whether its name is unused. The response to the lookup
    /// of the name is addressed to the first of them.
    @exclusivity(unchecked) private var waiting: [TableID: [Destination]] = [:]
    /// Continues the running scan. It is called instead of responding "missing" if the operation on the dropped table
    /// belongs to that scan.
    @exclusivity(unchecked) private var continueScan: (() -> Void)?

    init(_ keyspace: Keyspace, _ pipeline: Pipeline, _ sender: OperationSender) {
        router = pipeline.router
        (self.keyspace, self.pipeline, self.sender) = (keyspace, pipeline, sender)
    }

    var isEmpty: Bool { waiting.isEmpty }

    func tableWasDropped(_ destination: Destination) {
        if let table = table(lookedUpBy: destination) { return resolve(table, isUnused: false) }
        let traits = pipeline.commandID(destination.slot).traits
        guard traits.operationClass == .get || traits.isDelete && traits.target == .fields else {
            return pipeline.respond(destination, Self.tryAgain)
        }
        reportMissingIfNameIsFree(destination)
    }

    /// Answers an operation on a dropped table. Looks up the table's name, and responds "missing" if the name is
    /// unused, or otherwise with `tryAgain`. For the running scan, `continuingScan` is called in place of responding
    /// "missing". Precondition: the table has left the map.
    func reportMissingIfNameIsFree(_ destination: Destination, continuingScan: (() -> Void)? = nil)
    {
        if let continuingScan { continueScan = continuingScan }
        let slot = pipeline.replies[destination.slot]
        guard waiting[slot.table] == nil else { return waiting[slot.table]!.append(destination) }
        guard let name = router.core.formerName(of: slot.table) else {
            return pipeline.respond(destination, Self.tryAgain)
        }
        waiting[slot.table] = [destination]
        router.ask(about: slot.table) { [weak self] error in
            guard let self, pipeline.isWaiting(for: destination) else { return }
            guard error == nil else { return resolve(slot.table, isUnused: false) }
            name.withUnsafeBytes { lookUp($0, slot, destination) }
        }
    }

    private func lookUp(
        _ name: UnsafeRawBufferPointer, _ slot: ReplyRing.Slot, _ destination: Destination
    ) {
        guard router.core.map.table(named: name) == nil else {
            return resolve(slot.table, isUnused: false)
        }
        guard let route = keyspace.keyRoute(name) else {
            return resolve(slot.table, isUnused: true)
        }
        sender.look(at: name, route, .metadata, destination)
        // Other parts of the command may still have to find their table through the slot.
        if pipeline.isWaiting(for: destination) {
            pipeline.replies.recordDestination(slot.table, slot.shard, in: destination.slot)
        }
    }

    /// Handles the response to the lookup of a dropped table's name, by answering the operations that waited for it.
    /// Returns false, and does nothing, for any other response.
    func receiveLookup(_ destination: Destination, _ response: OperationResponse) -> Bool {
        guard !isEmpty, let table = table(lookedUpBy: destination) else { return false }
        let isMissing = !response.isFound && !mayHaveFreedName(after: destination.slot)
        resolve(table, isUnused: response.error == nil && (isMissing || response.claimant == table))
        return true
    }

    /// Returns whether a later command of this connection may have deleted the key with the dropped table's name. The
    /// command in the reply slot `slot` must not observe that deletion.
    private func mayHaveFreedName(after slot: UInt32) -> Bool {
        let names = router.core.map.table(of: keyspace.database)
        return (Int(slot &- pipeline.replies.ring.head) + 1..<pipeline.replies.ring.count).contains
        { offset in
            let later = pipeline.replies.ring.head &+ UInt32(offset)
            return pipeline.replies[later].table == names?.table.id
                && pipeline.commandID(later).traits.operationClass != .get
        }
    }

    private func table(lookedUpBy destination: Destination) -> TableID? {
        waiting.first { $0.value[0] == destination }?.key
    }

    private func resolve(_ table: TableID, isUnused: Bool) {
        for destination in waiting.removeValue(forKey: table) ?? [] {
            if !isUnused {
                pipeline.respond(destination, Self.tryAgain)
            } else if destination.slot == pipeline.scanSlot {
                continueScan?()
            } else {
                pipeline.respond(destination, .nothing)
            }
        }
    }
}
