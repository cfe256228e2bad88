import ControllerCore

/// Finds the names of nodes, tables, groups, shards and operations in free text: in event log entries written below
/// format version 6, and in the `words` argument of the `runbook` API call. The parsing must not change, because the
/// stored texts do not.
struct LegacyLinks {
    let nodes: Set<String>
    let tables: Set<String>

    func all(in text: String) -> [EventLinks.Link] {
        let words = text.split(separator: " ").map { word -> String in
            var word = word.drop { $0 == "(" }
            while let last = word.last, ",:;)".contains(last) { word.removeLast() }
            return String(word)
        }
        var (found, before) = ([(noun: String, name: String)](), "")
        for word in words {
            if before == "table", tables.contains(word) {
                found.append((before, word))
            } else if UInt32(word) != nil, ["group", "shard", "operation"].contains(before) {
                found.append((before, word))
            } else if UInt32(word) != nil, before == "operations" {
                // More may follow.
                found.append(("operation", word))
                continue
            } else if nodes.contains(word) {
                found.append(("node", word))
            }
            before = word
        }
        return found.map { EventLinks.Link($0.noun, $0.name) }
    }
}
