import KVBase

/// A reading of the wall clock. It is stored every few seconds while a node is in maintenance, so
/// that the next active controller can distinguish a clock change from elapsed time.
struct ClockCheckpoint: Hashable, Sendable {
    /// The largest difference, in milliseconds, between the wall clock's advance and the elapsed time. A larger
    /// difference means that the clock was changed.
    static let stepMax: UInt64 = 60_000

    /// The checkpoint's key in the metadata store. It has the prefix of settings, so that controllers of the first
    /// release ignore it.
    static let key = Bytes("setting/clock.shown".utf8)

    /// The wall clock in milliseconds since 1970.
    var shown: UInt64
    /// The term of the controller that stored the checkpoint. A stored checkpoint can be outdated, because
    /// controllers of release 0.1 became active without updating it.
    var term: Term

    init(shown: UInt64, term: Term) {
        self.shown = shown
        self.term = term
    }

    /// Decodes a stored checkpoint. Returns nil if the value is not in the form `MILLISECONDS,TERM`.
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
