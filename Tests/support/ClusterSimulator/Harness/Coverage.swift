// Counts of what a run exercised, which show whether passing means anything.

/// Counters named `category.name`, such as `fault.killNode` or `operation.split`.
public struct Coverage: Codable, Sendable, Equatable {
    private var counts: [String: Int] = [:]

    public init() {}

    public subscript(name: String) -> Int { counts[name] ?? 0 }

    public mutating func add(_ name: String, _ count: Int = 1) { counts[name, default: 0] += count }

    public mutating func add(_ other: Coverage) { counts.merge(other.counts, uniquingKeysWith: +) }

    public func total(of category: String) -> Int {
        counts.reduce(0) { $0 + ($1.key.hasPrefix(category + ".") ? $1.value : 0) }
    }

    /// One line per category, sorted.
    public var lines: [String] {
        let byCategory = Dictionary(grouping: counts.keys.sorted()) { $0.prefix { $0 != "." } }
        return byCategory.sorted { $0.key < $1.key }.map { category, names in
            let entries = names.map { "\($0.dropFirst(category.count + 1)) \(self[$0])" }
            return "\(category): " + entries.joined(separator: ", ")
        }
    }
}
