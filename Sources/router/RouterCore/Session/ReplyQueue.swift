import KVBase
import RESP

/// Puts the replies of one connection into the order of its commands. Each command in flight has a slot. Slots finish
/// in any order, and a reply is stashed until its slot is the oldest.
///
/// A class, because the code that writes a reply may read the slots and the protocol version meanwhile.
final class ReplyQueue {
    /// The setting of CLIENT REPLY.
    enum Delivery {
        case on, off
        case skipNext
        /// The reply of the running command is dropped.
        case skipping
    }

    @exclusivity(unchecked) private(set) var ring = ReplyRing()
    @exclusivity(unchecked) private(set) var delivery = Delivery.on
    var version = RESPVersion.two {
        didSet {
            output.version = version
            stash.version = version
        }
    }
    /// Replies in order, to be sent at the end of the turn.
    @exclusivity(unchecked) private var output = RESPWriter()
    @exclusivity(unchecked) private var stash = RESPWriter()

    var readyBytes: Int { output.count }
    var stashedBytes: Int { ring.stashedCount == 0 ? 0 : stash.count }

    var violatedInvariant: String? {
        if ring.stashedCount == 0, !stash.isEmpty { return "stashed bytes belong to no slot" }
        if ring.isEmpty { return ring.weight == 0 ? nil : "weight belongs to no slot" }
        return ring.isOpen(ring.head) ? nil : "the oldest reply is stashed"
    }

    // MARK: Slots

    func open(kind: UInt16, parts: Int = 1, weight: Int = 0, now: Instant) -> UInt32 {
        ring.open(kind: kind, remaining: parts, weight: weight, now: now)
    }

    func reopen(_ slot: UInt32, parts: Int) {
        invariant(ring.isOpen(slot))
        ring.reopen(slot, remaining: parts)
    }

    func contains(_ slot: UInt32) -> Bool { slot &- ring.head < UInt32(ring.count) }

    subscript(slot: UInt32) -> ReplyRing.Slot {
        get { ring[slot] }
        set { ring[slot] = newValue }
    }

    func recordDestination(_ table: TableID, _ shard: ShardID, in slot: UInt32) {
        ring.recordDestination(table, shard, in: slot)
    }

    /// Adds a response's size to the slot's total, and returns the table of the slot's last operation.
    func recordResponse(_ byteCount: Int, in slot: UInt32) -> TableID {
        ring.recordResponse(byteCount, in: slot)
    }

    /// Drops all slots and their stashed replies.
    func removeSlots() {
        ring.removeAll()
        _ = stash.take()
    }

    // MARK: Replies

    /// Writes the slot's reply. Returns false if it was stashed, because an earlier command is still unanswered.
    func finish(_ slot: UInt32, _ body: (inout RESPWriter) -> Void) -> Bool {
        invariant(ring.isOpen(slot), "a command has one reply")
        guard ring.isHead(slot) else {
            let start = stash.count
            body(&stash)
            ring.stash(slot, start..<stash.count)
            return false
        }
        body(&output)
        ring.popHead()
        if ring.stashedCount > 0 { releaseStash() }
        return true
    }

    /// Writes directly to the output, ahead of all stashed replies: part of the oldest slot's reply, or a whole reply
    /// if no slot is open.
    func write(_ body: (inout RESPWriter) -> Void) { body(&output) }

    private func releaseStash() {
        stash.bytes.withUnsafeBytes { bytes in
            while let range = ring.popStashedHead() {
                output.append(encoded: UnsafeRawBufferPointer(rebasing: bytes[range]))
            }
        }
        if ring.stashedCount == 0 { _ = stash.take() }
    }

    // MARK: Delivery

    func beginCommand() { if delivery == .skipNext { delivery = .skipping } }

    /// Changes the CLIENT REPLY setting, and returns the replies that must still be sent under the previous one.
    func setDelivery(_ wanted: Delivery) -> Bytes {
        guard wanted != delivery else { return [] }
        defer { delivery = wanted }
        return takeReady()
    }

    /// Removes and returns the replies that are ready to send. Discards them and returns no bytes if CLIENT REPLY
    /// suppresses replies.
    func takeReady() -> Bytes {
        ring.shrinkIfEmpty()
        let bytes = output.take()
        return delivery == .on ? bytes : []
    }

    /// Adopts the empty `buffer` as the storage for the next replies. Must follow `takeReady`.
    func reuse(_ buffer: Bytes) {
        invariant(output.isEmpty)
        output.handOut { _ in buffer }
    }
}
