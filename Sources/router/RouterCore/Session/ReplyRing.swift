import KVBase

/// The unanswered commands of one client, oldest first. They may finish in any order, and the owner stashes an early
/// reply until the earlier ones are sent.
///
/// A slot is identified by a serial, which increases by one with each command and wraps around.
struct ReplyRing: Sendable {
    struct Slot: Sendable {
        /// The raw value of the command's `CommandID`.
        var kind: UInt16
        /// Whether the command is a KV.PUT that was sent as an update of an inline hash.
        var updatesInlineHash = false
        /// Whether quotas ignore the command because it is blocked, as BLPOP can be. It has been charged once, and its
        /// waits and futile attempts cost nothing more.
        var isExemptFromQuotas = false
        /// The number of the command's operations that have no response yet.
        var remaining: UInt32
        /// A value whose meaning depends on the command: a count over the responses so far, a `RecordDetail`, a virtual
        /// range, or for WATCH the index of its first key among the watched keys.
        var tally: UInt32 = 0
        /// The CPU time that nodes have spent executing the command since `opened`, in microseconds.
        var executedMicros: UInt32 = 0
        /// When the command began.
        var opened: Instant { didSet { executedMicros = 0 } }
        /// The table and shard of the command's last operation.
        fileprivate(set) var table = TableID.none
        fileprivate(set) var shard = ShardID.none
        /// The total size of the nodes' responses.
        fileprivate(set) var answeredBytes = 0
        /// The approximate size of the command's request and reply.
        fileprivate var weight: Int
        fileprivate var isStashed = false
        fileprivate var stashStart: UInt32 = 0
        fileprivate var stashEnd: UInt32 = 0

        mutating func addExecution(_ time: Nanoseconds) {
            executedMicros = UInt32(clamping: UInt64(executedMicros) + time.count / 1_000)
        }
    }

    private static let keptSlotsMax = 8_192

    var slots: [Slot] = []
    /// The serial of the oldest slot. A slot's index is its serial modulo the capacity, which is a power of two.
    private(set) var head: UInt32 = 0
    private(set) var count = 0
    /// The number of slots whose reply is stashed.
    private(set) var stashedCount = 0
    /// The estimated bytes of the requests and replies of all slots.
    private(set) var weight = 0

    var isEmpty: Bool { count == 0 }

    /// Appends a slot and returns its serial.
    mutating func open(kind: UInt16, remaining: Int = 1, weight: Int = 0, now: Instant)
        -> UInt32
    {
        if count == slots.count { grow() }
        let serial = head &+ UInt32(count)
        slots[index(serial)] = Slot(
            kind: kind, remaining: UInt32(remaining), opened: now, weight: weight)
        count += 1
        self.weight += weight
        return serial
    }

    /// The slot with this serial. Here and in the methods below, the slot must be in the ring.
    subscript(serial: UInt32) -> Slot {
        get { slots[index(serial)] }
        set { slots[index(serial)] = newValue }
    }

    /// Whether the slot is in the ring and waits for its reply.
    func isOpen(_ serial: UInt32) -> Bool {
        serial &- head < UInt32(count) && !slots[index(serial)].isStashed
    }

    /// Records the destination of an operation of the slot's command.
    mutating func recordDestination(_ table: TableID, _ shard: ShardID, in serial: UInt32) {
        let index = index(serial)
        slots[index].table = table
        slots[index].shard = shard
    }

    /// Adds the size of a node's response to the slot's total, and returns the table of the slot's last operation.
    mutating func recordResponse(_ byteCount: Int, in serial: UInt32) -> TableID {
        let index = index(serial)
        slots[index].answeredBytes += byteCount
        return slots[index].table
    }

    /// Makes a slot wait for `remaining` new operations.
    mutating func reopen(_ serial: UInt32, remaining: Int) {
        let index = index(serial)
        slots[index].remaining = UInt32(remaining)
        slots[index].tally = 0
        slots[index].updatesInlineHash = false
    }

    /// Whether the slot is the oldest, so that its reply can go straight out.
    func isHead(_ serial: UInt32) -> Bool { serial == head }

    /// Drops the oldest slot, whose reply has been written.
    mutating func popHead() {
        precondition(count > 0)
        weight -= slots[index(head)].weight
        head &+= 1
        count -= 1
    }

    /// Drops all slots without a reply. Their serials are not used again.
    mutating func removeAll() {
        head &+= UInt32(count)
        (count, stashedCount, weight) = (0, 0, 0)
    }

    /// Records where in the stash the reply of a slot other than the oldest is.
    mutating func stash(_ serial: UInt32, _ range: Range<Int>) {
        precondition(serial != head)
        let index = index(serial)
        slots[index].isStashed = true
        slots[index].stashStart = UInt32(range.lowerBound)
        slots[index].stashEnd = UInt32(range.upperBound)
        stashedCount += 1
    }

    /// Drops the oldest slot if its reply is stashed, and returns the range of that reply.
    mutating func popStashedHead() -> Range<Int>? {
        guard count > 0 else { return nil }
        let slot = slots[index(head)]
        guard slot.isStashed else { return nil }
        popHead()
        stashedCount -= 1
        return Int(slot.stashStart)..<Int(slot.stashEnd)
    }

    func index(_ serial: UInt32) -> Int {
        precondition(Int(serial &- head) <= count)
        return Int(serial) & (slots.count - 1)
    }

    /// Frees the slot storage if the ring is empty and has grown beyond `keptSlotsMax`, as for a large transaction.
    mutating func shrinkIfEmpty() { if slots.count > Self.keptSlotsMax, isEmpty { slots = [] } }

    private mutating func grow() {
        let old = slots
        let oldMask = old.count - 1
        let blank = Slot(kind: 0, remaining: 0, opened: .origin, weight: 0)
        slots = Array(repeating: blank, count: max(4, old.count * 2))
        for offset in 0..<count {
            let serial = head &+ UInt32(offset)
            slots[Int(serial) & (slots.count - 1)] = old[Int(serial) & oldMask]
        }
    }
}
