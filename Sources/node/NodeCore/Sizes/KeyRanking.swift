// Chooses the largest and the fastest-growing keys among the large values of a node.

import KVBase
import ShardCore
import ValueCore

public struct KeyRanking: Sendable {
    public struct Line: Equatable, Sendable {
        /// The value, with its key and kind filled in.
        public var value: LargeValue
        /// The growth in bytes per second, or nil until the key has been measured twice.
        public var growth: Int?
    }

    /// The result of looking up the key that owns a collection's pages.
    public enum Lookup: Sendable {
        case found(key: Bytes, kind: ValueKind, recordBytes: Int)
        /// The collection was deleted or replaced, and its pages await the sweep.
        case unreferenced
        /// The key was not looked up this time, so the previous result is used.
        case skipped
    }

    private struct ID: Hashable, Sendable {
        let shard: ShardID
        let source: LargeValue.Source

        init(_ value: LargeValue) { (shard, source) = (value.shard, value.source) }
    }

    /// Growth is tracked for this many of the largest values.
    public static let valuesMax = 1_000
    /// The length of each of the two rankings.
    static let linesMax = 50

    private var history = SizeHistory<ID>()
    /// The keys that were found for the collections in the last result of `update`. It is never iterated.
    private var lookups: [ID: Lookup] = [:]

    public init() {}

    /// Updates the growth rates from `values`, and returns the largest and the fastest-growing keys, each once.
    /// `lookUp` finds the key of each collection among them; a collection whose key is not found is omitted.
    public mutating func update(
        _ values: LargeValues, now: Instant, lookUp: (LargeValue) -> Lookup
    ) -> [Line] {
        let largest = values.largest
        let rates = history.update(largest.map { (ID($0), $0.bytes) }, now: now)
        let growing = largest.indices.filter { rates[$0] ?? 0 > 0 }
            .sorted { (rates[$1]!, $0) < (rates[$0]!, $1) }.prefix(Self.linesMax)
        let others = largest.indices.prefix(Self.linesMax).filter { !growing.contains($0) }
        let former = exchange(&lookups, with: [:])
        // The caller may run out of time, so collections without a known name come first.
        let chosen = growing + others
        func isNamed(_ index: Int) -> Bool { former[ID(largest[index])] != nil }
        return (chosen.filter { !isNamed($0) } + chosen.filter(isNamed)).compactMap { index in
            var line = Line(value: largest[index], growth: rates[index])
            guard case .pages = line.value.source else { return line }
            var lookup = lookUp(line.value)
            if case .skipped = lookup { lookup = former[ID(line.value)] ?? .skipped }
            guard case .found(let key, let kind, let recordBytes) = lookup else { return nil }
            line.value.key = Bytes(key.prefix(LargeKeyLimits.keyBytesMax))
            line.value.kind = kind
            line.value.bytes += recordBytes
            lookups[ID(line.value)] = .found(
                key: line.value.key, kind: kind, recordBytes: recordBytes)
            return line
        }
    }
}
