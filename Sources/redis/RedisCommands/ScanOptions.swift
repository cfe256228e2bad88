// The arguments and the reply that SCAN and the scans of one key share.

import KVBase
import RESP
import ValueCore

public struct ScanOptions {
    public private(set) var count = 10
    private var pattern: GlobPattern?
    /// The argument of the option TYPE, in lower case.
    private var typeName: String?
    fileprivate var hasValues: Bool

    /// Parses the options of SSCAN and ZSCAN.
    public init(ofMembers command: ParsedCommand) throws(DatabaseError) {
        try self.init(command, from: 3, isOfKeys: false, isOfFields: false)
    }

    fileprivate init(_ command: ParsedCommand, from start: Int, isOfKeys: Bool, isOfFields: Bool)
        throws(DatabaseError)
    {
        hasValues = isOfFields
        var patternText: Bytes?
        var index = start
        while index < command.count {
            if isOfFields, command.argument(index, is: "NOVALUES") {
                hasValues = false
                index += 1
                continue
            }
            guard index + 1 < command.count else { throw .syntax }
            if command.argument(index, is: "MATCH") {
                patternText = command.bytes(index + 1)
            } else if command.argument(index, is: "COUNT"),
                let wanted = command.integer(index + 1), wanted > 0
            {
                count = Int(min(wanted, Int64(Limits.listPageMax)))
            } else if isOfKeys, command.argument(index, is: "TYPE") {
                typeName = command.text(index + 1).lowercased()
            } else {
                throw .syntax
            }
            index += 2
        }
        if let patternText { pattern = try GlobPattern(validating: patternText) }
    }

    /// The literal prefix of the MATCH pattern, with which every match starts; empty if there is no pattern.
    public var prefix: ArraySlice<UInt8> { pattern?.prefix ?? [] }

    public func matches(_ key: Bytes) -> Bool { pattern?.matches(key) ?? true }

    public func matchesType(_ kind: ValueKind) -> Bool {
        typeName.map { $0 == kind.typeName.description } ?? true
    }
}

extension ScanRequest {
    static func page(
        _ command: ParsedCommand, cursorAt position: Int, isOfKeys: Bool
    ) throws(DatabaseError) -> ScanRequest {
        let options = try ScanOptions(
            command, from: position + 1, isOfKeys: isOfKeys, isOfFields: !isOfKeys)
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
