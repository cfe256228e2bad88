// The arguments and the reply that SCAN and HSCAN share.

import KVBase
import RESP

public struct ScanOptions {
    private enum KeyType { case string, hash, other }

    public private(set) var count = 10
    private var pattern: GlobPattern?
    private var type: KeyType?
    fileprivate var hasValues: Bool

    fileprivate init(_ command: ParsedCommand, from start: Int, isOfKeys: Bool)
        throws(DatabaseError)
    {
        hasValues = !isOfKeys
        var patternText: Bytes?
        var place = start
        while place < command.count {
            if !isOfKeys, command.argument(place, is: "NOVALUES") {
                hasValues = false
                place += 1
                continue
            }
            guard place + 1 < command.count else { throw .syntax }
            if command.argument(place, is: "MATCH") {
                patternText = command.bytes(place + 1)
            } else if command.argument(place, is: "COUNT"),
                let wanted = command.integer(place + 1), wanted > 0
            {
                count = Int(min(wanted, Int64(Limits.listPageMax)))
            } else if isOfKeys, command.argument(place, is: "TYPE") {
                let isString = command.argument(place + 1, is: "STRING")
                type = isString ? .string : command.argument(place + 1, is: "HASH") ? .hash : .other
            } else {
                throw .syntax
            }
            place += 2
        }
        if let patternText { pattern = try GlobPattern(validating: patternText) }
    }

    public func matches(_ key: Bytes) -> Bool { pattern?.matches(key) ?? true }

    public func matchesType(isHash: Bool) -> Bool {
        type.map { $0 == (isHash ? .hash : .string) } ?? true
    }
}

extension ScanRequest {
    static func page(
        _ command: ParsedCommand, cursorAt position: Int, isOfKeys: Bool
    ) throws(DatabaseError) -> ScanRequest {
        let options = try ScanOptions(command, from: position + 1, isOfKeys: isOfKeys)
        guard let cursor = UInt64(command.text(position)) else { throw .invalidCursor }
        let hasValues = options.hasValues
        let reply = ScanReply { page, writer in
            writer.array(count: 2)
            writer.bulk(String(page.cursor))
            writer.array(count: (hasValues ? 2 : 1) * page.count)
        } entry: { entry, writer in
            writer.bulk(entry.key)
            if hasValues { writer.bulk(entry.value) }
        }
        return ScanRequest(selection: .page(cursor: cursor, options), reply: reply)
    }
}
