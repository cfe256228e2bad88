/// The indexes of a command's keys, grouped by hash slot.
struct SlotGroups {
    /// The keys of each slot that has several, in the command's order.
    private(set) var shared: [[Int]] = []
    /// The keys that have a slot to themselves.
    private(set) var alone: [Int] = []

    /// `slots` has the hash slot of each key.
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
