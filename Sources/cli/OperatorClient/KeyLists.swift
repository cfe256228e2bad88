// The largest and the fastest-growing keys of a cluster, from the nodes' `/debug/who` pages.

import AdminAPI
import ShardCore

/// The largest and the fastest-growing keys of a cluster. Large tables are listed as keys too, because clients see a
/// table as a hash in database 0.
struct KeyLists {
    let largest: [WhoView.Key]
    let growing: [WhoView.Key]

    init(nodes: [JSONValue], tables: [TableView], limit: Int) {
        let keys = Self.keys(of: nodes) + Self.keys(of: tables, nodes: nodes)
        let bySize = keys.sorted {
            ($1.bytes, $0.database, $0.key) < ($0.bytes, $1.database, $1.key)
        }
        func growth(_ key: WhoView.Key) -> Int { key.growthBytes.value ?? 0 }
        largest = Array(bySize.prefix(limit))
        growing = Array(
            bySize.filter { growth($0) > 0 }.sorted { growth($0) > growth($1) }.prefix(limit))
    }

    private static func keys(of nodes: [JSONValue]) -> [WhoView.Key] {
        var keys: [WhoView.Key] = []
        var names: Set<String> = []
        func name(_ key: WhoView.Key) -> String { "\(key.database) \(key.key)" }
        for page in nodes {
            // For a few seconds after a change of leader, two nodes report the same key. Names that were cut short
            // may be those of different keys.
            let new = page["keys"].elements.map { line in
                WhoView.Key(
                    database: line["database"].int ?? 0, key: line["key"].text,
                    type: line["type"].text, bytes: line["bytes"].int ?? 0,
                    growthBytes: line["growth"].int)
            }.filter {
                $0.key.utf8.count >= LargeKeyLimits.keyBytesMax || !names.contains(name($0))
            }
            names.formUnion(new.map(name))
            keys += new
        }
        return keys
    }

    private static func keys(of tables: [TableView], nodes: [JSONValue]) -> [WhoView.Key] {
        var growth: [Int: Int] = [:]
        for line in nodes.flatMap({ $0["table_growth"].elements }) {
            growth[line["table"].int ?? 0, default: 0] &+= line["growth"].int ?? 0
        }
        return tables.filter {
            $0.bytes >= LargeKeyLimits.valueBytesMin && $0.state == "active"
                && DatabaseID(tableName: $0.name) == nil
        }
        .map {
            WhoView.Key(
                database: 0, key: $0.name, type: "table", bytes: Int(clamping: $0.bytes),
                growthBytes: growth[Int($0.id)])
        }
    }
}
