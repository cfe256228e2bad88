// The options of KV.LIST, and what they select from an inline hash.

import KVBase
import RESP
import RouterCore
import ValueCore

extension ListWalk.Query {
    init(kvList command: ParsedCommand) throws(DatabaseError) {
        func invalid(_ message: String) -> DatabaseError { DatabaseError(.invalidRequest, message) }
        self.init(table: command.bytes(1))
        var place = 2
        while place < command.count {
            if command.argument(place, is: "QUORUM") {
                isQuorum = true
                place += 1
                continue
            }
            guard place + 1 < command.count else { throw invalid("syntax error") }
            if command.argument(place, is: "FROM") {
                // A cursor takes precedence.
                if !isFromExclusive { from = command.bytes(place + 1) }
            } else if command.argument(place, is: "TO") {
                to = command.bytes(place + 1)
            } else if command.argument(place, is: "LIMIT") {
                guard let given = command.integer(place + 1),
                    (1...Int64(Limits.listPageMax)).contains(given)
                else { throw invalid("LIMIT must be a number from 1 to \(Limits.listPageMax)") }
                limit = Int(given)
            } else if command.argument(place, is: "CURSOR") {
                if command[place + 1].count > 0 {
                    guard let key = KeyCursor.key(of: command[place + 1]) else {
                        throw invalid("invalid cursor: use the one returned with the previous page")
                    }
                    from = key
                    isFromExclusive = true
                }
            } else {
                throw invalid(
                    "syntax error; usage: KV.LIST table [FROM key] [TO key] [LIMIT n] [CURSOR c] [QUORUM]"
                )
            }
            place += 2
        }
        guard max(from.count, to?.count ?? 0) <= Limits.keyBytesMax else {
            throw DatabaseError(
                .tooLarge, "key too large: at most \(Limits.keyBytesMax) bytes are allowed")
        }
    }

    /// Writes the reply of KV.LIST for an inline hash, whose fields are sorted and share its
    /// sequencer.
    func writePage(
        of fields: [InlineHash.Field], _ sequencer: Sequencer, _ writer: inout RESPWriter
    ) {
        let selected = fields.drop { field in
            from.withUnsafeBytes { compareBytes(field.name, $0) < (isFromExclusive ? 1 : 0) }
        }.prefix { field in
            to?.withUnsafeBytes { compareBytes(field.name, $0) < 0 } ?? true
        }
        let page = selected.prefix(limit)
        writer.array(count: 2)
        if page.count < selected.count, let last = page.last {
            writer.bulk(KeyCursor.text(of: Bytes(last.name)))
        } else {
            writer.null()
        }
        writer.array(count: 3 * page.count)
        for field in page {
            writer.bulk(field.name)
            writer.bulk(field.value.content)
            writer.bulk(sequencer)
        }
    }
}
