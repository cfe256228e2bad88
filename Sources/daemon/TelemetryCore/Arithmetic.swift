// Integer arithmetic that cannot trap, whatever a daemon reports.

import KVBase

extension UInt64 {
    mutating func addClamping(_ other: UInt64) { self += Swift.min(other, .max - self) }

    /// `self * numerator / denominator`, rounded down and clamped; 0 if the denominator is 0.
    func scaled(by numerator: UInt64, over denominator: UInt64) -> UInt64 {
        guard denominator > 0 else { return 0 }
        let product = multipliedFullWidth(by: numerator)
        return product.high < denominator ? denominator.dividingFullWidth(product).quotient : .max
    }
}

extension Nanoseconds {
    /// The duration in whole milliseconds. That is below 2^45, so sums and differences of a few of
    /// them fit an `Int`.
    var millis: Int { Int(count / 1_000_000) }
}

/// The part of a report's interval that lies in a time range.
struct Portion {
    let range: Range<Int>
    private let whole: Range<Int>

    /// Clips the interval `whole` to `limits`; nil if they do not overlap.
    init?(of whole: Range<Int>, in limits: Range<Int>) {
        range = whole.clamped(to: limits)
        self.whole = whole
        if range.isEmpty { return nil }
    }

    /// Returns the part of `count` events that falls into this portion, assuming that they are
    /// spread evenly. The shares of adjacent portions add up exactly.
    func share(of count: UInt64) -> UInt64 {
        guard count > 0, range != whole else { return count }
        func share(before time: Int) -> UInt64 {
            count.scaled(by: UInt64(time - whole.lowerBound), over: UInt64(whole.count))
        }
        return share(before: range.upperBound) - share(before: range.lowerBound)
    }
}
