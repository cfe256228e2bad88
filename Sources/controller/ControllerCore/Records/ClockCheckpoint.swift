// A recent wall-clock reading of the active controller, for its successor.

import KVBase

/// Stored every few seconds while a node is in maintenance, so that the next active controller can
/// distinguish a clock change from elapsed time.
struct ClockCheckpoint: Hashable, Sendable {
    /// Among the settings, where controllers of the first release read past it.
    static let key = Bytes("setting/clock.shown".utf8)

    /// In milliseconds since 1970.
    var shown: UInt64
    /// Of the controller whose clock it was. One of the first release that acts after it leaves the mark as it is.
    var term: Term

    init(shown: UInt64, term: Term) {
        self.shown = shown
        self.term = term
    }

    /// Nil for what is no mark.
    init?(_ value: Bytes) {
        let numbers = String(decoding: value, as: UTF8.self).split(separator: ",")
            .compactMap { UInt64($0) }
        guard numbers.count == 2 else { return nil }
        self.init(shown: min(numbers[0], .max / 2), term: Term(numbers[1]))
    }

    var change: MetadataChange {
        .put(key: Self.key, value: Bytes("\(shown),\(term.rawValue)".utf8), lease: .none)
    }
}
