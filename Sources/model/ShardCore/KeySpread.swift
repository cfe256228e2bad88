import KVBase

/// The distribution of a weight, such as bytes or requests, over a shard's keys, as a few
/// quantiles. It estimates how a split would divide the weight.
public struct KeySpread: Hashable, Sendable {
    /// The denominator of all shares, which are therefore in thousandths.
    public static let whole: UInt64 = 1_000
    /// The number of roughly equal parts into which the quantiles (`marks`) divide the weight.
    public static let parts: UInt64 = 4
    /// The number of parts used for a node's costliest shards, which may be split at several keys.
    public static let fineParts: UInt64 = 16

    public struct Mark: Hashable, Sendable {
        public var key: Bytes
        /// The share of the weight below `key`, out of `whole`.
        public var below: UInt16

        public init(key: Bytes, below: UInt16) {
            self.key = key
            self.below = below
        }
    }

    /// The quantiles in key order, ending with the greatest key that has any weight. Empty if
    /// unknown.
    public private(set) var marks: [Mark]

    public init(_ marks: [Mark] = []) { self.marks = marks }

    /// Builds the quantiles from `candidates`, which are keys in ascending order, each with the weight below it. For
    /// each multiple of `total / parts`, it keeps the first candidate that reaches that weight. The last quantile is
    /// `greatest`, the highest key with any weight; `own` is the weight of that key alone.
    public init(
        _ candidates: some Sequence<(key: Bytes, below: UInt64)>, greatest: Bytes, own: UInt64,
        of total: UInt64, parts: UInt64 = KeySpread.parts
    ) {
        guard total > 0 else {
            marks = []
            return
        }
        func share(_ part: UInt64) -> UInt16 { UInt16(Self.whole.share(part, of: total)) }
        var chosen: [Mark] = []
        var part: UInt64 = 1
        for (key, below) in candidates where part < parts {
            guard below >= total.share(part, of: parts) else { continue }
            chosen.append(Mark(key: key, below: share(below)))
            while part < parts, below >= total.share(part, of: parts) { part += 1 }
        }
        if chosen.last.map({ compareBytes($0.key, greatest) < 0 }) ?? true {
            chosen.append(Mark(key: greatest, below: share(total - min(own, total))))
        }
        marks = chosen
    }

    /// Estimates the share of the weight below the key `cut`, out of `whole`. Nil if the
    /// distribution is unknown.
    public func below(_ cut: Bytes) -> UInt64? {
        guard let last = marks.last else { return nil }
        guard compareBytes(cut, last.key) <= 0 else { return Self.whole }
        var least: UInt64 = 0
        for mark in marks {
            let order = compareBytes(mark.key, cut)
            if order == 0 { return UInt64(mark.below) }
            // Between two marks the share is unknown, and the midpoint has the smallest error.
            if order > 0 { return (least + UInt64(mark.below)) / 2 }
            least = UInt64(mark.below)
        }
        return least
    }

    /// The approximate encoded size.
    public var byteCount: Int { marks.reduce(4) { $0 + 6 + $1.key.count } }

    func encode(into writer: inout ByteWriter) {
        writer.write(list: marks) { writer, mark in
            writer.write(mark.key)
            writer.write(mark.below)
        }
    }

    init(from reader: inout ByteReader) throws(DatabaseError) {
        marks = try reader.readList(elementBytesMin: 6) { (reader) throws(DatabaseError) in
            Mark(
                key: try reader.readBytes(),
                below: min(try reader.readUInt16(), UInt16(Self.whole)))
        }
    }
}

extension UInt64 {
    /// Scales the value by `part / whole`, rounding down. `part` must not exceed `whole`.
    public func share(_ part: UInt64, of whole: UInt64 = KeySpread.whole) -> UInt64 {
        if part == whole { return self }
        return whole.dividingFullWidth(multipliedFullWidth(by: part)).quotient
    }
}
