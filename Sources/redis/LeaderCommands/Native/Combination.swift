import CollectionCore
import KVBase
import ValueCore

/// One input of a union, intersection or difference: a sorted set, or a plain set whose members have the score 1.
struct Operand {
    private enum Source {
        case set(StoredSet)
        case sortedSet(StoredSortedSet)
    }

    var weight = Score.one
    private let source: Source

    init(set key: Bytes, in store: any RecordStore) throws(DatabaseError) {
        source = .set(try StoredSet(key, in: store))
    }

    init(setOrSortedSet key: Bytes, in store: any RecordStore) throws(DatabaseError) {
        source =
            try store.value(of: key)?.kind == .set
            ? .set(StoredSet(key, in: store)) : .sortedSet(StoredSortedSet(key, in: store))
    }

    fileprivate var count: Int {
        switch source {
        case .set(let set): set.count
        case .sortedSet(let set): set.count
        }
    }

    /// Returns the members with their weighted scores.
    fileprivate func elements() -> Elements<ScoredMember> {
        switch source {
        case .set(let set): set.members().map { ScoredMember($0, weight) }
        case .sortedSet(let set): set.elements().map { ScoredMember($0.member, weighted($0.score)) }
        }
    }

    fileprivate func score(of member: ByteSlice) throws(DatabaseError) -> Score? {
        switch source {
        case .set(let set): try set.contains(member) ? weight : nil
        case .sortedSet(let set): try set.score(of: member).map(weighted)
        }
    }

    private func weighted(_ score: Score) -> Score { score.multiplied(by: weight) ?? .zero }
}

struct Combination {
    enum Operation { case union, intersection, difference }

    enum Aggregate {
        case sum, min, max

        fileprivate func of(_ left: Score, _ right: Score) -> Score {
            switch self {
            case .sum: left.adding(right) ?? .zero
            case .min: Swift.min(left, right)
            case .max: Swift.max(left, right)
            }
        }
    }

    /// The inputs, of which there is at least one.
    var operands: [Operand]
    var aggregate = Aggregate.sum
    /// The most members that an intersection or difference returns; the computation stops there.
    var limit = Int.max

    init(_ operands: [Operand]) { self.operands = operands }

    /// Returns the resulting members, in no particular order.
    func result(of operation: Operation) throws(DatabaseError) -> [ScoredMember] {
        // Smallest first, as in Redis: the order affects how sums are rounded.
        let bySize = operands.sorted { $0.count < $1.count }
        return switch operation {
        case .union: try union(bySize)
        case .intersection: try filter(bySize, keepsCommon: true)
        case .difference: try filter(operands, keepsCommon: false)
        }
    }

    private func union(_ operands: [Operand]) throws(DatabaseError) -> [ScoredMember] {
        var result: [ScoredMember] = []
        var indexes: [ByteSlice: Int] = [:]
        for operand in operands {
            let elements = operand.elements()
            while let element = try elements.next() {
                if let index = indexes[element.member] {
                    result[index].score = aggregate.of(result[index].score, element.score)
                } else {
                    indexes[element.member] = result.count
                    result.append(element)
                }
            }
        }
        return result
    }

    /// Returns up to `limit` members of the first operand: with `keepsCommon`, the members that are in every other
    /// operand, with aggregated scores; otherwise the members that are in no other operand.
    private func filter(_ operands: [Operand], keepsCommon: Bool) throws(DatabaseError)
        -> [ScoredMember]
    {
        var result: [ScoredMember] = []
        let elements = operands[0].elements()
        candidates: while result.count < limit, var element = try elements.next() {
            for other in operands.dropFirst() {
                let score = try other.score(of: element.member)
                guard (score != nil) == keepsCommon else { continue candidates }
                if let score { element.score = aggregate.of(element.score, score) }
            }
            result.append(element)
        }
        return result
    }
}
