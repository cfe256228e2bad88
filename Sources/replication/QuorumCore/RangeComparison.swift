import KVBase

/// Finds the keys in which replicas differ, with traffic proportional to the differences: it compares checksums of ever
/// smaller ranges, and has each differing key repaired. Nothing is examined twice, so it terminates under any load.
///
/// Afterwards each member holds everything that any of them held at the start, or a newer version. This requires one
/// placement throughout, so the comparison restarts if an owner refuses the epoch or its coordinator dies.
public struct RangeComparison: Sendable {
    /// A range in which no member has more records than this is compared key by key.
    static let listedMax = 64

    public let members: [ReplicaID]
    /// A stack of the ranges to compare. The last one is current.
    private var ranges: [ComparedRange]
    private var responses: [(replica: ReplicaID, parts: [KeyPart])] = []
    /// The differing keys of the last compared range, which the caller must repair on all members.
    public private(set) var repairing: [Bytes] = []

    public init(of range: KeyRange, members: [ReplicaID]) {
        self.members = members
        // No hash has 65 zero bits, so the whole range is one part.
        ranges = [ComparedRange(range: range, bits: 65)]
    }

    public var isOver: Bool { ranges.isEmpty && repairing.isEmpty }

    /// The range whose checksums to request from the members that have not responded. Nil while keys await repair, and
    /// once the comparison is over.
    public var nextRequest: ComparedRange? { repairing.isEmpty ? ranges.last : nil }

    public var waiting: [ReplicaID] {
        members.filter { member in !responses.contains { $0.replica == member } }
    }

    public mutating func didRepair(_ key: Bytes) { repairing.removeAll { $0 == key } }

    public mutating func answered(
        _ compared: ComparedRange, _ parts: [KeyPart], by replica: ReplicaID
    ) {
        guard compared == nextRequest, waiting.contains(replica),
            parts.first?.start == compared.range.start,
            zip(parts, parts.dropFirst()).allSatisfy({ compareBytes($0.start, $1.start) < 0 })
        else { return }
        responses.append((replica, parts))
        guard responses.count == members.count else { return }
        ranges.removeLast()
        if compared.bits == 0 { list(compared.range) } else { narrow(compared) }
        responses = []
    }

    /// Queues for a finer comparison the subranges of `compared` whose checksums differ. The subranges are divided at
    /// the start keys that all members' responses share.
    private mutating func narrow(_ compared: ComparedRange) {
        var common = Set(responses[0].parts.map(\.start))
        for response in responses.dropFirst() {
            common.formIntersection(response.parts.map(\.start))
        }
        let starts = responses[0].parts.map(\.start).filter(common.contains)
        let totals = responses.map { response in
            var totals: [KeyPart] = []
            for part in response.parts {
                if common.contains(part.start) { totals.append(KeyPart(start: part.start)) }
                totals[totals.count - 1].add(part.sum, part.count)
            }
            return totals
        }
        for index in starts.indices where totals.contains(where: { $0[index] != totals[0][index] })
        {
            let next = index + 1 < starts.count ? starts[index + 1] : compared.range.end
            let counts = totals.map { $0[index].count }
            ranges.append(
                ComparedRange(
                    range: KeyRange(start: starts[index], end: next),
                    bits: Self.bits(below: compared.bits, counts)))
        }
    }

    /// Chooses `ComparedRange.bits` for a range in which the members have `counts` records, to get about 16 to 32
    /// parts. The result is below `bits`, the previous value; 0 means a comparison key by key.
    private static func bits(below bits: Int, _ counts: [Int]) -> Int {
        // Where a member has nothing there is nothing to narrow.
        guard let most = counts.max(), let least = counts.min(), least > 0, most > listedMax else {
            return 0
        }
        return max(0, min(bits - 1, Int.bitWidth - 1 - most.leadingZeroBitCount - 4))
    }

    /// Adds the keys that differ between the responses to `repairing`. Queues the rest if a response was cut off.
    private mutating func list(_ range: KeyRange) {
        var end = range.end
        for response in responses {
            guard let last = response.parts.last, last.count > 1 else { continue }
            if end.map({ compareBytes(last.start, $0) < 0 }) ?? true { end = last.start }
        }
        if let end, end != range.end {
            ranges.append(ComparedRange(range: KeyRange(start: end, end: range.end), bits: 0))
        }
        let listed = KeyRange(start: range.start, end: end)
        let keys = responses.flatMap(\.parts).filter { $0.count > 0 && listed.contains($0.start) }
            .sorted { compareBytes($0.start, $1.start) < 0 }
        var index = 0
        while index < keys.count {
            let same = keys[index...].prefix { $0.start == keys[index].start }
            if same.count < members.count || same.contains(where: { $0 != keys[index] }) {
                repairing.append(keys[index].start)
            }
            index += same.count
        }
    }
}
