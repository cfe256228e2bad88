// The Redis commands that write a list, set, sorted set or stream.

import KVBase

public enum CollectionWrites {
    /// The most elements per transaction. Each may modify a different storage page, and a transaction may modify only a
    /// limited number of pages.
    public static let chunkElementsMax = 500

    /// The suffix of the temporary key under which a large collection is built. Its leading zero byte sorts the
    /// temporary key right after the collection's key, so both are in one shard.
    public static let stagingSuffix = [0] + KeyWrites.marker

    public static func isStaging(_ key: Bytes) -> Bool {
        key.suffix(stagingSuffix.count).elementsEqual(stagingSuffix)
    }

    /// Returns the commands that append `content` to `key`, split into batches that each fit one transaction. Each
    /// batch comes with the number of elements that it adds.
    public static func chunks(
        _ content: KeyEntry.Content, of key: Bytes
    ) -> [(commands: [[Bytes]], count: Int)] {
        switch content {
        case .list(let elements), .set(let elements):
            let name = word(content.type == .list ? "RPUSH" : "SADD")
            return split(elements, by: \.count).map { ([[name, key] + $0], $0.count) }
        case .sortedSet(let members):
            return split(members, by: \.member.count).map { chunk in
                let arguments = chunk.flatMap { [word("\($0.score)"), $0.member] }
                return ([[word("ZADD"), key] + arguments], chunk.count)
            }
        case .stream(let items, _):
            return split(items) { key.count + $0.byteCount }.map { chunk in
                let commands = chunk.map { item -> [Bytes] in
                    [word("XADD"), key, word("\(item.id)")]
                        + item.fields.flatMap { [$0.name, $0.value] }
                }
                return (commands, chunk.count)
            }
        case .string, .hash, .table:
            preconditionFailure("internal error: a \(content.type) is not a collection")
        }
    }

    /// Returns the commands that write the consumer groups of the stream `key`, split into batches that each fit one
    /// transaction.
    public static func chunks(_ groups: [StreamGroup], of key: Bytes) -> [[[Bytes]]] {
        var (chunks, count) = ([[[Bytes]]](), 0)
        for part in groups.flatMap(\.parts) {
            if chunks.isEmpty || count + part.count > chunkElementsMax {
                chunks.append([])
                count = 0
            }
            chunks[chunks.count - 1].append(part.command(for: key))
            count += part.count
        }
        return chunks
    }

    /// Returns the commands that finish a stream after its entries are written, by setting its last ID and counters;
    /// none for other types. `isEmpty` means that the stream has no entries, so the commands also create it.
    public static func ending(_ content: KeyEntry.Content, of key: Bytes, isEmpty: Bool)
        -> [[Bytes]]
    {
        guard case .stream(_, let known) = content else { return [] }
        guard isEmpty else { return known.map { commands(setting: $0, of: key) } ?? [] }
        // Only XADD creates a stream, and its entry must not be counted.
        var history = known ?? StreamHistory(lastID: .zero)
        history.entriesAdded = history.entriesAdded ?? 0
        let create = [word("XADD"), key] + ["MAXLEN", "0", "0-1", "", ""].map(word)
        return [create] + commands(setting: history, of: key)
    }

    private static func commands(setting history: StreamHistory, of key: Bytes) -> [[Bytes]] {
        var options: [String] = []
        if let count = history.entriesAdded {
            options += ["ENTRIESADDED", "\(Int64(clamping: count))"]
        }
        let deleted = history.greatestDeletedID ?? .zero
        if deleted != .zero { options += ["MAXDELETEDID", "\(deleted)"] }
        return [[word("XSETID"), key, word("\(history.greatestUsedID)")] + options.map(word)]
    }

    /// Returns the Redis command that measures `key`: its number of elements, or its length in bytes if it is a string.
    public static func length(of key: Bytes, _ type: KeyType) -> [Bytes] {
        let name =
            switch type {
            case .string: "STRLEN"
            case .hash: "HLEN"
            case .list: "LLEN"
            case .set: "SCARD"
            case .sortedSet: "ZCARD"
            case .stream: "XLEN"
            }
        return [word(name), key]
    }

    private static func split<Element>(_ elements: [Element], by size: (Element) -> Int)
        -> [[Element]]
    {
        var chunks: [[Element]] = []
        var byteCount = 0
        for element in elements {
            let bytes = size(element)
            if chunks.last?.count ?? .max >= chunkElementsMax
                || byteCount + bytes > KeyWrites.chunkBytesMax
            {
                chunks.append([])
                byteCount = 0
            }
            chunks[chunks.count - 1].append(element)
            byteCount += bytes
        }
        return chunks
    }

    private static func word(_ text: String) -> Bytes { Bytes(text.utf8) }
}
