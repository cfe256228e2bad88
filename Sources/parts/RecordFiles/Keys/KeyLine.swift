// One line of a key file (JSON Lines); see docs/import-export.md.

import KVBase

public enum KeyLine {
    public static func append(_ entry: KeyEntry, to file: inout Bytes) {
        append(#"{"key":"#, entry.key, to: &file)
        switch entry.content {
        case .string(let value): append(#","type":"string","value":"#, value, to: &file)
        case .hash(let fields): append(#","type":"hash","fields":["#, fields: fields, to: &file)
        case .table(let fields, let hasMore):
            append(#","type":"table","fields":["#, fields: fields, to: &file)
            if hasMore { file += #","more":true"#.utf8 }
        }
        endObject(expires: entry.expires, in: &file)
        file.append(0x0A)
    }

    private static func append(_ label: String, fields: [KeyEntry.Field], to file: inout Bytes) {
        file += label.utf8
        for (index, field) in fields.enumerated() {
            append(index == 0 ? #"{"field":"# : #",{"field":"#, field.name, to: &file)
            append(#","value":"#, field.value, to: &file)
            endObject(expires: field.expires, in: &file)
        }
        file.append(UInt8(ascii: "]"))
    }

    private static func append(_ label: String, _ bytes: Bytes, to file: inout Bytes) {
        guard let text = FieldEncoding.mixed.encode(bytes, admitsControls: false) else {
            preconditionFailure("internal error: the mixed encoding rejected a value")
        }
        file += label.utf8
        JSONText.append(String(decoding: text, as: UTF8.self), to: &file)
    }

    private static func endObject(expires: UInt64?, in file: inout Bytes) {
        if let expires { file += #","expires":\#(expires)"#.utf8 }
        file.append(UInt8(ascii: "}"))
    }
}

/// Rejects unknown members, because a misspelled `expires` would silently drop a TTL.
struct KeyLineParser {
    private typealias Member = JSONScanner.Member

    private static let keyMembers = ["key", "type", "value", "fields", "expires", "more"]
        .map { Bytes($0.utf8) }
    private static let fieldMembers = ["field", "value", "expires"].map { Bytes($0.utf8) }
    /// The latest expiry time of a key that routers accept.
    private static let keyExpiryMax = UInt64(Int64.max)

    let text: Bytes
    let line: Int

    func entry() throws(FileProblem) -> KeyEntry {
        if let fault = TextCheck.firstFault(in: text) {
            throw problem(fault, "invalid UTF-8; write binary data as data:;base64,AAE=")
        }
        var end = 0
        let found = try object(Self.keyMembers, at: &end)
        guard text[end...].allSatisfy(JSONScanner.isSpace) else {
            throw problem(end, "expected one JSON object per line")
        }
        let key = try bytes(found[0], "key", max: Limits.keyBytesMax)
        let expires = try expiry(found[4], max: Self.keyExpiryMax)
        let type = String(decoding: try bytes(found[1], "type", max: 40), as: UTF8.self)
        func forbid(_ indices: Int...) throws(FileProblem) {
            for index in indices {
                guard let member = found[index] else { continue }
                let name = String(decoding: Self.keyMembers[index], as: UTF8.self)
                throw problem(member.place, "a \(type) cannot have '\(name)'")
            }
        }
        switch type {
        case "string":
            try forbid(3, 5)
            let value = try bytes(found[2], "value", max: Limits.valueBytesMax)
            return KeyEntry(key: key, .string(value), expires: expires)
        case "hash":
            try forbid(2, 5)
            let fields = try fields(found[3])
            guard !fields.isEmpty else { throw problem(0, "a hash needs at least one field") }
            guard Self.inlineBytes(of: fields) <= Limits.valueBytesMax else {
                throw problem(
                    0, "the hash exceeds \(Limits.valueBytesMax) bytes; give it the type table")
            }
            return KeyEntry(key: key, .hash(fields), expires: expires)
        case "table":
            try forbid(2, 4)
            return KeyEntry(key: key, .table(try fields(found[3]), hasMore: try flag(found[5])))
        default:
            throw problem(
                found[1]?.place ?? 0, "'type' must be string, hash or table, not '\(type)'")
        }
    }

    /// As stored; see docs/internals/values.md.
    private static func inlineBytes(of fields: [KeyEntry.Field]) -> Int {
        func varint(_ count: Int) -> Int {
            max(1, (Int.bitWidth - count.leadingZeroBitCount + 6) / 7)
        }
        var total = 0
        for field in fields {
            let value = field.value.count + (field.expires == nil ? 0 : 8)
            total += varint(field.name.count) + field.name.count + varint(2 * value) + value
        }
        return total
    }

    private func fields(_ member: Member?) throws(FileProblem) -> [KeyEntry.Field] {
        guard let member, text[member.place] == UInt8(ascii: "[") else {
            throw problem(
                member?.place ?? 0,
                #"'fields' must be an array such as [{"field":"a","value":"1"}]"#)
        }
        var fields: [KeyEntry.Field] = []
        var names: Set<Bytes> = []
        var place = member.place + 1
        // The scanner has already validated the array's syntax.
        while true {
            while JSONScanner.isSpace(text[place]) || text[place] == UInt8(ascii: ",") {
                place += 1
            }
            guard text[place] != UInt8(ascii: "]") else { return fields }
            let start = place
            let found = try object(Self.fieldMembers, at: &place)
            let field = KeyEntry.Field(
                name: try bytes(found[0], "field", max: Limits.keyBytesMax, in: start),
                value: try bytes(found[1], "value", max: Limits.valueBytesMax, in: start),
                expires: try expiry(found[2], max: FieldReading.deadlineMax))
            guard names.insert(field.name).inserted else { throw problem(start, "duplicate field") }
            fields.append(field)
        }
    }

    /// Advances `place` past the object. A null member counts as absent.
    private func object(_ names: [Bytes], at place: inout Int) throws(FileProblem) -> [Member?] {
        var scanner = JSONScanner(text, from: place, isLast: false)
        let found: (members: [Member?], others: [Bytes])
        do throws(JSONScanner.Stop) {
            found = try scanner.object(names)
        } catch {
            if case .problem(let place, let message) = error { throw problem(place, message) }
            throw problem(
                text.count, "the JSON object does not end on this line: the file may be truncated")
        }
        if let other = found.others.first {
            throw problem(
                place, "unknown member '\(String(decoding: other.prefix(40), as: UTF8.self))'")
        }
        place = scanner.place
        return found.members.map { if case .null? = $0?.value { nil } else { $0 } }
    }

    private func bytes(
        _ member: Member?, _ name: String, max: Int, in object: Int = 0
    ) throws(FileProblem) -> Bytes {
        guard let member else { throw problem(object, "'\(name)' is missing") }
        guard case .string(let text) = member.value else {
            throw problem(member.place, "'\(name)' must be a string")
        }
        guard let bytes = FieldEncoding.mixed.decode(text) else {
            throw problem(member.place, "'\(name)' is not valid base64")
        }
        guard bytes.count <= max else {
            throw problem(member.place, "'\(name)' has \(bytes.count) bytes; the limit is \(max)")
        }
        return bytes
    }

    private func expiry(_ member: Member?, max: UInt64) throws(FileProblem) -> UInt64? {
        guard let member else { return nil }
        let min = FieldReading.deadlineMin
        guard let time = literal(member).flatMap({ UInt64($0) }), min...max ~= time else {
            throw problem(
                member.place,
                "'expires' must be a Unix time in milliseconds, from \(min) to \(max)")
        }
        return time
    }

    private func flag(_ member: Member?) throws(FileProblem) -> Bool {
        guard let member else { return false }
        guard let flag = literal(member).flatMap({ Bool($0) }) else {
            throw problem(member.place, "'more' must be true or false")
        }
        return flag
    }

    private func literal(_ member: Member) -> String? {
        guard case .other(let bytes) = member.value else { return nil }
        return String(decoding: bytes, as: UTF8.self)
    }

    private func problem(_ place: Int, _ message: String) -> FileProblem {
        FileProblem(line: line, column: place + 1, message: message)
    }
}
