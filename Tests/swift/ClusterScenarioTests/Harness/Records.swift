// Commands, replies and records as text.

import RESP
import Testing

typealias Records = [String: String]

func words(_ text: String) -> [String] { text.split(separator: " ").map(String.init) }

/// Keys sort like their numbers, up to 999,999.
func key(_ number: Int, prefix: String = "k") -> String {
    prefix + String(1_000_000 + number).dropFirst()
}

/// Reports a few differing keys instead of megabytes of values.
func expectEqual(
    _ actual: Records, _ expected: Records, sourceLocation: SourceLocation = #_sourceLocation
) {
    guard actual != expected else { return }
    let keys = Set(actual.keys).union(expected.keys).filter { actual[$0] != expected[$0] }.sorted()
    let examples = keys.prefix(5).map {
        "\($0) is \(actual[$0]?.prefix(16) ?? "missing"), expected \(expected[$0]?.prefix(16) ?? "none")"
    }
    Issue.record("\(keys.count) records differ: \(examples)", sourceLocation: sourceLocation)
}

extension RESPReply {
    var string: String { elements == nil ? text ?? "nil" : "[\(strings.joined(separator: " "))]" }
    var strings: [String] { (elements ?? []).map(\.string) }

    /// The fields and values of a hash.
    var pairs: Records {
        let strings = strings
        return Records(
            stride(from: 1, to: strings.count, by: 2).map { (strings[$0 - 1], strings[$0]) }
        ) { $1 }
    }

    /// Whether this error guarantees that the write was not applied.
    var isRejection: Bool {
        isError
            && ["UNAVAILABLE", "TRYAGAIN", "TOOLARGE", "CONDITION", "ERR"].contains(
                words(string)[0])
    }
}
