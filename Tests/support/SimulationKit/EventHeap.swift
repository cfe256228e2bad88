// The future of a simulation: what happens next, in an order that only the seed decides.

/// A binary heap of events by time; events of one time leave in the order they were pushed.
/// Inlinable, so that other modules get it specialized.
public struct EventHeap<Payload> {
    @usableFromInline struct Item {
        @usableFromInline let time: UInt64
        @usableFromInline let sequence: UInt64
        @usableFromInline let slot: Int

        @inlinable init(time: UInt64, sequence: UInt64, slot: Int) {
            self.time = time
            self.sequence = sequence
            self.slot = slot
        }

        @inlinable func isBefore(_ other: Item) -> Bool {
            time != other.time ? time < other.time : sequence < other.sequence
        }
    }

    @usableFromInline var items: [Item] = []
    @usableFromInline var payloads: [Payload?] = []
    @usableFromInline var freeSlots: [Int] = []
    @usableFromInline var sequence: UInt64 = 0

    public init() {}

    public var count: Int { items.count }
    /// When the next event is due.
    @inlinable public var nextTime: UInt64? { items.first?.time }

    @inlinable public mutating func push(_ payload: Payload, at time: UInt64) {
        let slot: Int
        if let free = freeSlots.popLast() {
            slot = free
            payloads[slot] = payload
        } else {
            slot = payloads.count
            payloads.append(payload)
        }
        items.append(Item(time: time, sequence: sequence, slot: slot))
        sequence += 1
        var child = items.count - 1
        while child > 0 {
            let parent = (child - 1) / 2
            guard items[child].isBefore(items[parent]) else { break }
            items.swapAt(child, parent)
            child = parent
        }
    }

    @inlinable public mutating func pop() -> (time: UInt64, payload: Payload)? {
        guard let first = items.first, let last = items.popLast() else { return nil }
        if !items.isEmpty {
            items[0] = last
            var parent = 0
            while true {
                var least = 2 * parent + 1
                if least + 1 < items.count, items[least + 1].isBefore(items[least]) { least += 1 }
                guard least < items.count, items[least].isBefore(items[parent]) else { break }
                items.swapAt(parent, least)
                parent = least
            }
        }
        let payload = payloads[first.slot]!
        payloads[first.slot] = nil
        freeSlots.append(first.slot)
        return (first.time, payload)
    }
}
