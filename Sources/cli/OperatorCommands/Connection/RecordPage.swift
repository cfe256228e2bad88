import KVBase
import RESP

/// One page of a table's records in key order, as KV.LIST returns it.
struct RecordPage {
    private(set) var records: [(key: Bytes, value: Bytes, sequencer: RESPReply)] = []
    /// The cursor of the next page, or nil if this page is the last.
    let cursor: Bytes?

    static func command(
        table: Bytes, from: String? = nil, to: String? = nil, limit: Int, cursor: Bytes?
    ) -> [Bytes] {
        var command = redis("KV.LIST") + [table]
        if let from { command += redis("FROM", from) }
        if let to { command += redis("TO", to) }
        command += redis("LIMIT", String(limit))
        if let cursor { command += redis("CURSOR") + [cursor] }
        return command
    }

    /// Parses the reply to KV.LIST: a cursor, followed by the key, value and sequencer of each record. Returns nil if
    /// the reply has another shape.
    init?(_ reply: RESPReply) {
        guard let parts = reply.elements, parts.count == 2, let fields = parts[1].elements,
            fields.count % 3 == 0
        else { return nil }
        cursor = if case .bulk(let next) = parts[0] { next } else { nil }
        records.reserveCapacity(fields.count / 3)
        for start in stride(from: 0, to: fields.count, by: 3) {
            guard case .bulk(let key) = fields[start], case .bulk(let value) = fields[start + 1]
            else { return nil }
            records.append((key, value, fields[start + 2]))
        }
    }
}
