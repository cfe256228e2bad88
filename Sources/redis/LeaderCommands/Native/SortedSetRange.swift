// A range of a sorted set, as two arguments give it.

import CollectionCore
import KVBase
import RESP

enum SortedSetRange {
    enum Kind { case rank, score, member }

    enum Bound {
        case start, end
        case score(Score, isExclusive: Bool)
        case member(ByteSlice, isExclusive: Bool)
    }

    case ranks(first: Int, last: Int)
    case between(Bound, Bound)

    /// Parses a range from the arguments at the positions `lower` and `upper`.
    init(_ kind: Kind, _ command: ParsedCommand, lower: Int, upper: Int) throws(DatabaseError) {
        self =
            switch kind {
            case .rank: try .ranks(first: command.int(lower), last: command.int(upper))
            case .score:
                try .between(Bound(score: command.slice(lower)), Bound(score: command.slice(upper)))
            case .member:
                try .between(
                    Bound(member: command.slice(lower)), Bound(member: command.slice(upper)))
            }
    }

    /// Returns the ranks of the members in the range, counted from the lowest score. `isReversed` means that the bounds
    /// of a `.ranks` range count from the highest score.
    func ranks(in set: StoredSortedSet, isReversed: Bool = false) throws(DatabaseError) -> Range<
        Int
    > {
        switch self {
        case .ranks(let first, let last):
            let ranks = Range(first: first, last: last, among: set.count)
            return isReversed ? ranks.mirrored(among: set.count) : ranks
        case .between(let lower, let upper):
            let start = try lower.rank(in: set, isUpper: false)
            return start..<max(start, try upper.rank(in: set, isUpper: true))
        }
    }
}

extension SortedSetRange.Bound {
    fileprivate init(score text: ByteSlice) throws(DatabaseError) {
        let isExclusive = text.first == UInt8(ascii: "(")
        guard let score = Score(bound: text.dropFirst(isExclusive ? 1 : 0)) else {
            throw .invalid("min or max is not a float")
        }
        self = .score(score, isExclusive: isExclusive)
    }

    fileprivate init(member text: ByteSlice) throws(DatabaseError) {
        switch text.first {
        case UInt8(ascii: "-") where text.count == 1: self = .start
        case UInt8(ascii: "+") where text.count == 1: self = .end
        case UInt8(ascii: "("): self = .member(text.dropFirst(), isExclusive: true)
        case UInt8(ascii: "["): self = .member(text.dropFirst(), isExclusive: false)
        default: throw .invalid("min or max not valid string range item")
        }
    }

    /// Converts the bound to a rank: the first one in the range or, with `isUpper`, the first one after it.
    fileprivate func rank(in set: StoredSortedSet, isUpper: Bool) throws(DatabaseError) -> Int {
        switch self {
        case .start: 0
        case .end: set.count
        case .score(let score, let isExclusive):
            try set.count(below: score, orEqual: isUpper != isExclusive)
        case .member(let member, let isExclusive):
            try set.count(belowMember: member, orEqual: isUpper != isExclusive)
        }
    }
}
