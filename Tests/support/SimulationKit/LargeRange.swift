// Three owners of one virtual range with more records than memory has room for: what it costs to find and repair the few
// that differ.

import KVBase
import QuorumCore

/// Driven by the real keeper. Records are made from their numbers when somebody asks for them; only sums are held, and
/// what an owner holds differently.
public struct LargeRange {
    /// Of one comparison, repairing included.
    public struct Cost: Sendable {
        public var requests = 0
        /// Of requests and answers, as they are sent.
        public var bytes = 0
        public var repaired = 0
    }

    private struct Copy {
        var core: QuorumReplica
        var sums: KeySums
        /// By the number of the key. No record: it lacks the key.
        var changed: [Int: QuorumRecord?] = [:]
    }

    private static let leafBits = 13
    private static let value = Bytes(repeating: 7, count: 100)

    private let count: Int
    private var copies: [Copy]
    private var worker: AntiEntropyWorker
    private var now = Instant(nanoseconds: 1_000_000_000)

    public init(records count: Int) {
        self.count = count
        let owners = (1...3).map { ReplicaID($0) }
        let leaves = Self.leaves(of: count)
        copies = owners.map { owner in
            Copy(
                core: QuorumReplica(id: owner, epoch: Epoch(1), isFirst: true),
                sums: KeySums(range: .all, leafBits: Self.leafBits, leaves: leaves))
        }
        worker = AntiEntropyWorker(
            of: .all, ShardID(1), policy: QuorumPolicy(),
            placement: QuorumPlacement(epoch: Epoch(1), owners: owners, hintReplicas: []), now: now)
    }

    /// One owner has a newer record, or lacks the key, or has deleted it. `seed`: a higher one than before.
    public mutating func change(_ keys: Int, seed: UInt64) {
        var random = SeededRandom(seed: seed)
        var chosen: Set<Int> = []
        while chosen.count < keys { chosen.insert(Int(random.below(UInt64(count)))) }
        let newer = Sequencer(time: 1 << 40 + seed, counter: 0, node: NodeID(9))
        for (index, number) in chosen.sorted().enumerated() {
            let records = [QuorumRecord(newer, value: [8]), nil, QuorumRecord(newer, value: nil)]
            hold(records[index % 3], number, at: index / 3 % 3)
        }
    }

    /// Lets the keeper compare the owners once.
    public mutating func compare() -> Cost {
        var cost = Cost()
        var isOver = false
        while !isOver {
            now = now + .milliseconds(100)
            var effects: [AntiEntropyWorker.Effect] = []
            worker.tick(newestDelete: .zero, now: now, into: &effects)
            while !effects.isEmpty {
                let batch = effects
                effects = []
                for effect in batch {
                    switch effect {
                    case .send(let request): carry(request, &cost, &effects)
                    case .repaired: cost.repaired += 1
                    case .compared: isOver = true
                    case .delivered, .filled: break
                    }
                }
            }
        }
        return cost
    }

    // MARK: Owners

    private mutating func carry(
        _ request: QuorumRequest, _ cost: inout Cost, _ effects: inout [AntiEntropyWorker.Effect]
    ) {
        let response = QuorumCore.QuorumReply(
            number: request.number, epoch: Epoch(1), content: response(request))
        var writer = ByteWriter()
        request.encode(into: &writer)
        response.encode(into: &writer)
        cost.requests += 1
        cost.bytes += writer.count
        worker.receive(response, now: now, into: &effects)
    }

    private mutating func response(
        _ request: QuorumRequest
    ) -> QuorumCore.QuorumReply.Content {
        let index = Int(request.replica.rawValue) - 1
        switch request.content {
        case .key(let key, let asked):
            let number = number(of: key)
            let (reply, record) = copies[index].core.response(
                asked, epoch: request.epoch, held: record(number, at: index), wallClock: 0)
            hold(record, number, at: index)
            return .key(reply)
        case .compare(let compared):
            if let parts = copies[index].sums.parts(of: compared) { return .parts(parts) }
            var parts = KeyParts(compared)
            let end = compared.range.end.map(number) ?? count
            for number in number(of: compared.range.start)..<end {
                guard let record = record(number, at: index) else { continue }
                let key = Self.key(number)
                parts.add(key, sum: record.sum(of: key))
            }
            return .parts(parts.parts)
        case .step, .kept, .page, .copies, .fill, .refill: return .key(.notTaken)
        }
    }

    private func record(_ number: Int, at index: Int) -> QuorumRecord? {
        copies[index].changed[number]
            ?? QuorumRecord(Self.sequencer(of: number), value: Self.value)
    }

    private mutating func hold(_ record: QuorumRecord?, _ number: Int, at index: Int) {
        let old = self.record(number, at: index)
        guard old != record else { return }
        copies[index].sums.replace(Self.key(number), old, by: record)
        copies[index].changed.updateValue(record, forKey: number)
    }

    // MARK: Records

    private static func key(_ number: Int) -> Bytes {
        var key = Bytes(repeating: UInt8(ascii: "0"), count: 12)
        var (rest, index) = (number, key.count)
        while rest > 0 {
            index -= 1
            key[index] += UInt8(rest % 10)
            rest /= 10
        }
        return key
    }

    /// The range begins before the first key.
    private func number(of key: Bytes) -> Int {
        key.reduce(0) { 10 * $0 + Int($1 - UInt8(ascii: "0")) }
    }

    private static func sequencer(of number: Int) -> Sequencer {
        Sequencer(time: UInt64(number) + 1, counter: 0, node: NodeID(9))
    }

    private static func leaves(of count: Int) -> [KeyPart] {
        var leaves = [KeyPart(start: [])]
        for number in 0..<count {
            let key = key(number)
            if key.withUnsafeBytes({ stableHash($0) }).trailingZeroBitCount >= leafBits {
                leaves.append(KeyPart(start: key))
            }
            leaves[leaves.count - 1].sum &+= QuorumRecord(sequencer(of: number), value: nil).sum(
                of: key)
            leaves[leaves.count - 1].count += 1
        }
        return leaves
    }
}
