import KVBase

/// Parses one line of a key file. It rejects unknown JSON members, because a misspelled `expires` would silently drop a
/// TTL.
struct KeyLineParser {
    private typealias Member = JSONScanner.Member

    private enum Name: String, CaseIterable {
        case key, type, value, fields, elements, members, entries, expires, more
        case lastId, maxDeletedId, entriesAdded, groups
    }

    private static let keyMembers = Name.allCases.map { Bytes($0.rawValue.utf8) }
    private static let fieldMembers = ["field", "value", "expires"].map { Bytes($0.utf8) }
    private static let scoreMembers = ["member", "score"].map { Bytes($0.utf8) }
    private static let itemMembers = ["id", "fields"].map { Bytes($0.utf8) }
    private static let groupMembers = [
        "name", "lastDeliveredId", "entriesRead", "consumers", "pending",
    ].map { Bytes($0.utf8) }
    private static let consumerMembers = ["name", "seenTime"].map { Bytes($0.utf8) }
    private static let pendingMembers = ["id", "consumer", "deliveryTime", "deliveryCount"].map {
        Bytes($0.utf8)
    }
    /// The latest key expiry time that routers accept, in Unix milliseconds.
    private static let keyExpiryMax = UInt64(Int64.max)

    let text: Bytes
    let line: Int

    func entry() throws(FileProblem) -> KeyEntry {
        var end = 0
        var found: [Name: Member] = [:]
        for (name, member) in zip(Name.allCases, try object(Self.keyMembers, at: &end)) {
            found[name] = member
        }
        guard text[end...].allSatisfy(JSONScanner.isSpace) else {
            throw problem(end, "expected one JSON object per line")
        }
        // Each type takes the members that it allows.
        func remove(_ name: Name) -> Member? { found.removeValue(forKey: name) }
        let key = try bytes(remove(.key), "key", max: Limits.keyBytesMax)
        let typeMember = remove(.type)
        let type = String(decoding: try bytes(typeMember, "type", max: 40), as: UTF8.self)
        let content: KeyEntry.Content
        switch type {
        case "string":
            content = .string(try bytes(remove(.value), "value", max: Limits.valueBytesMax))
        case "hash": content = .hash(try fields(remove(.fields)))
        case "table": content = .table(try fields(remove(.fields)))
        case "list": content = .list(try strings(remove(.elements), "elements"))
        case "set": content = .set(try strings(remove(.members), "members"))
        case "zset": content = .sortedSet(try scoredMembers(remove(.members)))
        case "stream":
            let history = try history(
                lastID: remove(.lastId), deleted: remove(.maxDeletedId),
                added: remove(.entriesAdded))
            content = .stream(try items(remove(.entries)), history: history)
        default:
            throw problem(
                typeMember?.position ?? 0,
                "'type' must be string, hash, table, list, set, zset or stream, not '\(type)'")
        }
        var entry = KeyEntry(key: key, content)
        if !content.isTable { entry.expires = try expiry(remove(.expires), max: Self.keyExpiryMax) }
        if content.type != .string { entry.hasMore = try flag(remove(.more)) }
        if content.type == .stream { entry.groups = try groups(remove(.groups)) }
        if let (name, member) = found.min(by: { $0.value.position < $1.value.position }) {
            throw problem(member.position, "a \(type) cannot have '\(name.rawValue)'")
        }
        if content.isCollection, let excess = ElementLimits.excess(in: content) {
            throw problem(0, "the \(type) has \(excess)")
        }
        return entry
    }

    // MARK: Arrays

    private func fields(_ member: Member?, ofStream: Bool = false) throws(FileProblem) -> [KeyEntry
        .Field]
    {
        var names: Set<Bytes> = []
        return try array(member, "fields", like: #"{"field":"a","value":"1"}"#) {
            (position) throws(FileProblem) in
            let start = position
            let found = try object(Self.fieldMembers, at: &position)
            let field = KeyEntry.Field(
                name: try bytes(found[0], "field", max: Limits.keyBytesMax, in: start),
                value: try bytes(found[1], "value", max: Limits.valueBytesMax, in: start),
                expires: try expiry(found[2], max: FieldReading.deadlineMax))
            if ofStream {
                guard field.expires == nil else {
                    throw problem(start, "a field of a stream cannot have 'expires'")
                }
            } else if !names.insert(field.name).inserted {
                throw problem(start, "duplicate field")
            }
            return field
        }
    }

    private func strings(_ member: Member?, _ name: String) throws(FileProblem) -> [Bytes] {
        try array(member, name, like: #""a","b""#) { (position) throws(FileProblem) in
            var scanner = JSONScanner(text, from: position, isLast: false)
            guard let value = try? scanner.value(), case .string = value else {
                throw problem(position, "'\(name)' must contain only strings")
            }
            defer { position = scanner.position }
            return try bytes(Member(position: position, value: value), name, max: .max)
        }
    }

    private func scoredMembers(_ member: Member?) throws(FileProblem) -> [KeyEntry.ScoredMember] {
        try array(member, "members", like: #"{"member":"a","score":1.5}"#) {
            (position) throws(FileProblem) in
            let start = position
            let found = try object(Self.scoreMembers, at: &position)
            return KeyEntry.ScoredMember(
                member: try bytes(found[0], "member", max: .max, in: start),
                score: try score(found[1], in: start))
        }
    }

    private func items(_ member: Member?) throws(FileProblem) -> [StreamItem] {
        try array(member, "entries", like: #"{"id":"1-0","fields":[{"field":"a","value":"1"}]}"#) {
            (position) throws(FileProblem) in
            let start = position
            let found = try object(Self.itemMembers, at: &position)
            let item = StreamItem(
                id: try streamID(found[0], "id", in: start),
                fields: try fields(found[1], ofStream: true))
            guard !item.fields.isEmpty else {
                throw problem(start, "a stream entry needs at least one field")
            }
            return item
        }
    }

    private func groups(_ member: Member?) throws(FileProblem) -> [StreamGroup] {
        guard let member else { return [] }
        return try array(member, "groups", like: #"{"name":"a","lastDeliveredId":"1-0"}"#) {
            (position) throws(FileProblem) in
            let start = position
            let found = try object(Self.groupMembers, at: &position)
            return StreamGroup(
                name: try bytes(found[0], "name", max: ElementLimits.groupNameBytesMax, in: start),
                lastDeliveredID: try streamID(found[1], "lastDeliveredId", in: start),
                entriesRead: found[2] == nil ? nil : try natural(found[2], "entriesRead"),
                consumers: try found[3].map(consumers) ?? [],
                pending: try found[4].map(pending) ?? [])
        }
    }

    private func consumers(_ member: Member) throws(FileProblem) -> [StreamGroup.Consumer] {
        try array(member, "consumers", like: #"{"name":"a","seenTime":1700000000000}"#) {
            (position) throws(FileProblem) in
            let start = position
            let found = try object(Self.consumerMembers, at: &position)
            return StreamGroup.Consumer(
                name: try bytes(found[0], "name", max: ElementLimits.groupNameBytesMax, in: start),
                seenTime: try natural(found[1], "seenTime", in: start))
        }
    }

    private func pending(_ member: Member) throws(FileProblem) -> [StreamGroup.Pending] {
        let example = #"{"id":"1-0","consumer":"a","deliveryTime":1700000000000,"deliveryCount":1}"#
        return try array(member, "pending", like: example) { (position) throws(FileProblem) in
            let start = position
            let found = try object(Self.pendingMembers, at: &position)
            return StreamGroup.Pending(
                id: try streamID(found[0], "id", in: start),
                consumer: try bytes(
                    found[1], "consumer", max: ElementLimits.groupNameBytesMax, in: start),
                deliveryTime: try natural(found[2], "deliveryTime", in: start),
                deliveryCount: try natural(found[3], "deliveryCount", in: start))
        }
    }

    /// Parses an array member. `element` parses one element, and advances the position past it.
    private func array<Element>(
        _ member: Member?, _ name: String, like example: String,
        _ element: (inout Int) throws(FileProblem) -> Element
    ) throws(FileProblem) -> [Element] {
        guard let member, text[member.position] == UInt8(ascii: "[") else {
            throw problem(member?.position ?? 0, "'\(name)' must be an array such as [\(example)]")
        }
        var elements: [Element] = []
        var position = member.position + 1
        // The scanner has already validated the array's syntax.
        while true {
            while JSONScanner.isSpace(text[position]) || text[position] == UInt8(ascii: ",") {
                position += 1
            }
            guard text[position] != UInt8(ascii: "]") else { return elements }
            elements.append(try element(&position))
        }
    }

    // MARK: Members

    /// Parses the JSON object at `position`, advances past it, and returns the member for each of `names`, or nil where
    /// it is absent or null. Throws if the object has any other member.
    private func object(_ names: [Bytes], at position: inout Int) throws(FileProblem) -> [Member?] {
        var scanner = JSONScanner(text, from: position, isLast: false)
        let found: (members: [Member?], others: [Bytes])
        do throws(JSONScanner.Stop) {
            found = try scanner.object(names)
        } catch {
            if case .problem(let position, let message) = error { throw problem(position, message) }
            throw problem(
                text.count, "the JSON object does not end on this line: the file may be truncated")
        }
        if let other = found.others.first {
            throw problem(
                position, "unknown member '\(String(decoding: other.prefix(40), as: UTF8.self))'")
        }
        position = scanner.position
        return found.members.map { if case .null? = $0?.value { nil } else { $0 } }
    }

    private func bytes(
        _ member: Member?, _ name: String, max: Int, in object: Int = 0
    ) throws(FileProblem) -> Bytes {
        guard let member else { throw problem(object, "'\(name)' is missing") }
        guard case .string(let text) = member.value else {
            throw problem(member.position, "'\(name)' must be a string")
        }
        guard let bytes = FieldEncoding.mixed.decode(text) else {
            throw problem(member.position, "'\(name)' is not valid base64")
        }
        guard bytes.count <= max else {
            throw problem(
                member.position, "'\(name)' has \(bytes.count) bytes; the limit is \(max)")
        }
        return bytes
    }

    private func expiry(_ member: Member?, max: UInt64) throws(FileProblem) -> UInt64? {
        guard let member else { return nil }
        let min = FieldReading.deadlineMin
        guard let time = literal(member).flatMap({ UInt64($0) }), min...max ~= time else {
            throw problem(
                member.position,
                "'expires' must be a Unix time in milliseconds, from \(min) to \(max)")
        }
        return time
    }

    private func score(_ member: Member?, in object: Int) throws(FileProblem) -> Double {
        guard let member else { throw problem(object, "'score' is missing") }
        if let score = literal(member).flatMap({ Double($0) }), score.isFinite { return score }
        if case .string(let word) = member.value {
            if word.elementsEqual("inf".utf8) { return .infinity }
            if word.elementsEqual("-inf".utf8) { return -.infinity }
        }
        throw problem(member.position, #"'score' must be a number, "inf" or "-inf""#)
    }

    private func streamID(_ member: Member?, _ name: String, in object: Int = 0) throws(FileProblem)
        -> StreamItem.ID
    {
        let text = String(decoding: try bytes(member, name, max: 64, in: object), as: UTF8.self)
        guard let id = StreamItem.ID(text) else {
            throw problem(
                member?.position ?? object, "'\(name)' must be a stream ID such as 1700000000000-0")
        }
        return id
    }

    private func history(lastID: Member?, deleted: Member?, added: Member?) throws(FileProblem)
        -> StreamHistory?
    {
        guard lastID != nil || deleted != nil || added != nil else { return nil }
        var history = StreamHistory(lastID: try streamID(lastID, "lastId"))
        if let deleted { history.greatestDeletedID = try streamID(deleted, "maxDeletedId") }
        if let added { history.entriesAdded = try natural(added, "entriesAdded") }
        return history
    }

    private func natural(_ member: Member?, _ name: String, in object: Int = 0) throws(FileProblem)
        -> UInt64
    {
        guard let member else { throw problem(object, "'\(name)' is missing") }
        guard let number = literal(member).flatMap({ UInt64($0) }) else {
            throw problem(member.position, "'\(name)' must be a non-negative integer")
        }
        return number
    }

    private func flag(_ member: Member?) throws(FileProblem) -> Bool {
        guard let member else { return false }
        guard let flag = literal(member).flatMap({ Bool($0) }) else {
            throw problem(member.position, "'more' must be true or false")
        }
        return flag
    }

    private func literal(_ member: Member) -> String? {
        guard case .other(let bytes) = member.value else { return nil }
        return String(decoding: bytes, as: UTF8.self)
    }

    private func problem(_ position: Int, _ message: String) -> FileProblem {
        FileProblem(line: line, column: position + 1, message: message)
    }
}
