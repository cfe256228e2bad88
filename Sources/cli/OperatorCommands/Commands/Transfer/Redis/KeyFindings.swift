// Keys that have something in common, counted, with examples.

import AdminAPI
import KVBase
import Quantities

struct KeyFindings {
    private struct Group {
        var keys = 0
        var examples: [String] = []
    }

    private static let examplesMax = 5

    /// The count and example keys of each finding, indexed by the pair `[code, text]`.
    private var groups: [[String]: Group] = [:]

    var count: Int { groups.values.reduce(0) { $0 + $1.keys } }

    /// Counts `key` under a finding, which is identified by a machine-readable `code` and a human-readable `text`.
    mutating func add(_ key: Bytes, _ code: String, _ text: String) {
        var group = groups[[code, text]] ?? Group()
        group.keys += 1
        if group.examples.count < Self.examplesMax {
            group.examples.append(PrintedKey.escaped(key))
        }
        groups[[code, text]] = group
    }

    func lines(_ lead: String) -> [String] {
        sorted.map { name, group in
            let examples =
                group.examples.map { "'\(TextTable.shortened($0))'" }
                + (group.keys > group.examples.count ? ["..."] : [])
            return
                "  \(lead): \(TextTable.plain(name[1])): \(Quantity.of(group.keys, "key")) (\(examples.joined(separator: ", ")))"
        }
    }

    var json: JSONValue {
        .array(
            sorted.map { name, group in
                .object([
                    "code": .string(name[0]), "text": .string(name[1]),
                    "keys": .count(group.keys),
                    "examples": .texts(group.examples),
                ])
            })
    }

    private var sorted: [(key: [String], value: Group)] {
        groups.sorted { $0.key.lexicographicallyPrecedes($1.key) }
    }
}
