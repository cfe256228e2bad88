// Which keys a stream of requests goes to. Keys are integers.

import KVBase

enum KeyDistribution {
    case uniform(Range<Int>)
    /// Individual keys in ascending order. `below[i]` is the share of the first `i` keys.
    case weighted(keys: [Int], below: [Double])
    /// A window of `width` keys below `limit` that moves to another place every `period` seconds.
    case jumping(width: Int, limit: Int, period: Int, seed: UInt64)
    /// New keys in ascending order.
    case appending(from: Int, perSecond: Int)

    static func single(_ key: Int) -> KeyDistribution { .weighted(keys: [key], below: [0, 1]) }

    /// Zipf's law over every 50th key below `limit`, with scattered ranks. The exponent is `quarters / 4`.
    static func zipf(quarters: Int, limit: Int, _ draw: inout SeededRandom) -> KeyDistribution {
        let keys = Array(stride(from: 0, to: limit, by: 50))
        var below = [0.0]
        for rank in (1...keys.count).shuffled(using: &draw) {
            let root = Double(rank).squareRoot().squareRoot()
            below.append(
                below[below.count - 1] + (0..<quarters).reduce(1.0) { rest, _ in rest / root })
        }
        return .weighted(keys: keys, below: below.map { $0 / below[keys.count] })
    }

    /// The keys that can be requested in this second.
    func window(at second: Int) -> Range<Int> {
        switch self {
        case .uniform(let keys): return keys
        case .weighted(let keys, _): return keys[0]..<keys[keys.count - 1] + 1
        case .jumping(let width, let limit, let period, let seed):
            let start = Int(
                SeededRandom.mix(seed &+ UInt64(second / period)) % UInt64(limit - width))
            return start..<start + width
        case .appending(let first, let rate):
            return first + second * rate..<first + (second + 1) * rate
        }
    }

    func share(of range: Range<Int>, at second: Int) -> Double {
        if case .weighted(let keys, let below) = self {
            return below[keys.countBelow(range.upperBound)]
                - below[keys.countBelow(range.lowerBound)]
        }
        let window = window(at: second)
        return Double(window.clamped(to: range).count) / Double(window.count)
    }

    /// Precondition: `range` has a share.
    func sample(_ count: Int, in range: Range<Int>, at second: Int, _ draw: inout SeededRandom)
        -> [Int]
    {
        if case .weighted(let keys, let below) = self {
            let (first, end) = (
                keys.countBelow(range.lowerBound), keys.countBelow(range.upperBound)
            )
            return (0..<count).map { _ in
                let point = below[first] + draw.fraction() * (below[end] - below[first])
                return keys[first + below[first + 1..<end].countBelow(point)]
            }
        }
        let keys = window(at: second).clamped(to: range)
        return (0..<count).map { _ in keys.lowerBound + Int(draw.below(UInt64(keys.count))) }
    }

    /// The keys whose load no split can divide, if they have more than the share `least`.
    func indivisible(above least: Double) -> [(key: Int, share: Double)] {
        switch self {
        case .uniform, .jumping: []
        case .appending(let first, _): least < 1 ? [(first, 1)] : []
        case .weighted(let keys, let below):
            keys.indices.lazy.map { (keys[$0], below[$0 + 1] - below[$0]) }.filter { $0.1 > least }
        }
    }
}

extension RandomAccessCollection where Index == Int, Element: Comparable {
    /// Precondition: the elements are sorted.
    fileprivate func countBelow(_ value: Element) -> Int {
        var (low, high) = (startIndex, endIndex)
        while low < high {
            let middle = (low + high) / 2
            if self[middle] < value { low = middle + 1 } else { high = middle }
        }
        return low - startIndex
    }
}

extension SeededRandom {
    /// In `0..<1`.
    mutating func fraction() -> Double { Double(next() >> 11) / Double(1 << 53) }

    /// How many independent events occur if `mean` are expected: approximately Poisson.
    mutating func events(mean: Double) -> Double {
        guard mean < 9 else {
            return mean + (fraction() + fraction() + fraction() - 1.5) * 2 * mean.squareRoot()
        }
        let trials = 8 * Int(mean + 1)
        return Double((0..<trials).count { _ in fraction() * Double(trials) < mean })
    }
}
