/// The indexes of a command's keys, grouped by hash slot.
struct SlotGroups {
    /// The key indexes of each hash slot that has more than one key, in the command's order.
    private(set) var shared: [[Int]] = []
    /// The indexes of the keys that share their hash slot with no other key.
    private(set) var alone: [Int] = []

    /// Groups the keys by hash slot. `slots[i]` is the hash slot of the key with index `i`.
    init(_ slots: [UInt16]) {
        let sorted = slots.indices.sorted { (slots[$0], $0) < (slots[$1], $1) }
        var start = 0
        for end in sorted.indices.lazy.map({ $0 + 1 })
        where end == sorted.count || slots[sorted[end]] != slots[sorted[start]] {
            if end - start == 1 {
                alone.append(sorted[start])
            } else {
                shared.append(Array(sorted[start..<end]))
            }
            start = end
        }
    }

    /// The number of different slots.
    var count: Int { shared.count + alone.count }
}
