// Commands of Redis on names in memory: made into updates, sent as bytes, applied and answered as routers and
// nodes do.

import KVBase
import Testing
import ValueCore

/// Bytes that a view may lie on for as long as the tests run.
func raw(_ bytes: some Collection<UInt8>) -> UnsafeRawBufferPointer {
    let copy = UnsafeMutableRawBufferPointer.allocate(byteCount: bytes.count, alignment: 1)
    copy.copyBytes(from: bytes)
    return UnsafeRawBufferPointer(copy)
}

func raw(_ text: String) -> UnsafeRawBufferPointer { raw(Bytes(text.utf8)) }

struct Names {
    var now = Timestamp(milliseconds: 1_800_000_000_000)
    var records: [String: NewValue] = [:]

    /// Words are parted by spaces; `''` is an empty one, and `␣` a space. The answer is text, with values in quotes
    /// and `␀` for zeros.
    mutating func call(_ line: String) -> String {
        var words = line.split(separator: " ").map {
            $0 == "''" ? "" : String($0).replacing("␣", with: " ")
        }[...]
        let command = words.removeFirst().uppercased()
        do throws(DatabaseError) {
            return try carryOut(command, words.removeFirst(), &words)
        } catch {
            return (error.code == .wrongKind ? "WRONGTYPE " : "ERR ") + error.message
        }
    }

    /// Does what a node does with an update that comes as bytes.
    @discardableResult
    mutating func apply(
        _ action: RecordUpdate.Action, to name: String, gone: TableID = .none
    ) throws(DatabaseError) -> ValueOutcome {
        var writer = ByteWriter()
        RecordUpdate(action, gone: gone).encode(into: &writer)
        let update = try RecordUpdate(raw(writer.bytes))
        let outcome = try update.apply(to: stored(name), at: now)
        if !update.needsPresent, records[name]?.kind != .table {
            let blind = try update.apply(to: nil, at: now)
            #expect(blind.effect == outcome.effect, "\(name) need not be looked at")
        }
        switch outcome.effect {
        case .unchanged: break
        case .removed: records[name] = nil
        case .put(let value): records[name] = value
        }
        return outcome
    }

    /// As it comes out of an engine.
    func stored(_ name: String) throws(DatabaseError) -> StoredValue? {
        guard let value = records[name] else { return nil }
        return try value.withStored { (value) throws(DatabaseError) in
            var writer = ByteWriter()
            value.write(into: &writer)
            return try StoredValue(flags: value.flags, raw(writer.bytes))
        }
    }

    private func found(_ name: String) throws(DatabaseError) -> StoredValue? {
        try stored(name)?.found(at: now)
    }

    private mutating func carryOut(
        _ command: String, _ name: String, _ words: inout ArraySlice<String>
    ) throws(DatabaseError) -> String {
        if command.hasPrefix("H") { return try carryOutOnFields(command, name, &words) }
        switch command {
        case "GET":
            let value = try found(name)
            try value?.expect(.string)
            return Self.text(value)
        case "EXISTS": return try found(name) == nil ? "0" : "1"
        case "TYPE": return try found(name).map { "\($0.kind)" } ?? "none"
        case "TTL", "PTTL", "EXPIRETIME", "PEXPIRETIME":
            let question = TTLQuery(
                isAbsolute: command.contains("TIME"), inSeconds: !command.hasPrefix("P"),
                isField: false)
            return "\(try question.response(try found(name), at: now))"
        case "RENAME", "COPY":
            guard let value = try found(name) else {
                return command == "COPY" ? "0" : "ERR no such key"
            }
            let other = words.removeFirst()
            let isFree = command == "COPY" && words.first != "REPLACE"
            let outcome = try apply(.replace(value, isFree ? .ifAbsent : []), to: other)
            if command == "RENAME", other != name {
                try apply(.value(ValueUpdate(.remove)), to: name)
            }
            return command == "COPY" ? (outcome.response.isMet ? "1" : "0") : "OK"
        default: break
        }

        let update = try Self.update(command, &words, at: now)
        let response = try apply(.value(update), to: name).response
        switch command {
        case "SET" where !update.options.contains(.returnsValue):
            return response.isMet ? "OK" : "nil"
        case "SET", "GETSET", "GETDEL", "GETEX", "INCRBYFLOAT": return Self.text(response.value)
        case "SETNX": return response.isMet ? "1" : "0"
        case "DEL": return response.existed ? "1" : "0"
        case "PERSIST": return response.persistReply == 1 ? "1" : "0"
        case "APPEND", "SETRANGE", "INCRBY", "DECRBY":
            return String(decoding: response.value ?? [], as: UTF8.self)
        default: return response.expireReply > 0 ? "1" : "0"
        }
    }

    private mutating func carryOutOnFields(
        _ command: String, _ name: String, _ words: inout ArraySlice<String>
    ) throws(DatabaseError) -> String {
        let hash = try found(name).map { (value) throws(DatabaseError) in try InlineHash(value) }
        switch command {
        case "HGET": return Self.text(try hash?.value(of: raw(words.removeFirst()), at: now))
        case "HLEN": return "\(try hash?.size(at: now).fields ?? 0)"
        case "HGETALL":
            var texts: [String] = []
            var fields = hash?.fields(at: now)
            while let field = try fields?.next() {
                texts += [Self.text(Bytes(field.name)), Self.text(field.value)]
            }
            return "\(texts.joined(separator: " "))"
        case "HTTL", "HPTTL", "HEXPIRETIME", "HPEXPIRETIME":
            let question = TTLQuery(
                isAbsolute: command.contains("TIME"), inSeconds: !command.hasPrefix("HP"),
                isField: true)
            return try words.dropFirst(2).map { (field) throws(DatabaseError) in
                "\(try question.response(try hash?.value(of: raw(field), at: now), at: now))"
            }.joined(separator: " ")
        default: break
        }

        var options: UpdateOptions = []
        var template = command
        if command == "HSETEX" {
            if let word = words.first, ["FNX", "FXX"].contains(word) {
                options = word == "FNX" ? .ifAbsent : .ifPresent
                words.removeFirst()
            }
            template = "SET"
        }
        var updates: [FieldUpdate] = []
        switch command {
        case "HSET", "HSETNX":
            while let field = words.popFirst() {
                let value = ValueUpdate(.set(raw(words.removeFirst())))
                updates.append(FieldUpdate(raw(field), value))
            }
            if command == "HSETNX" { updates[0].update.options = .ifAbsent }
        case "HDEL": updates = words.map { FieldUpdate(raw($0), ValueUpdate(.remove)) }
        case "HINCRBY", "HINCRBYFLOAT":
            let field = words.removeFirst()
            let update = try Self.update(
                String(command.dropFirst()), &words, isField: true, at: now)
            updates = [FieldUpdate(raw(field), update)]
        default:
            // All else ends with FIELDS, a count and fields, of HSETEX with their values.
            let end = words.firstIndex(of: "FIELDS")!
            var before = words[..<end]
            var fields = words[(end + 2)...]
            if template == "SET" { before = [""] + before }
            let update = try Self.update(
                template == "SET" ? template : String(template.dropFirst()), &before, isField: true,
                at: now)
            while let field = fields.popFirst() {
                var update = update
                if template == "SET" { update.change = .set(raw(fields.removeFirst())) }
                updates.append(FieldUpdate(raw(field), update))
            }
        }

        let outcome = try apply(.fields(updates, options), to: name)
        let responses = outcome.fields
        switch command {
        case "HSET": return "\(responses.count { !$0.existed })"
        case "HSETNX": return responses[0].isMet ? "1" : "0"
        case "HSETEX": return outcome.response.isMet ? "1" : "0"
        case "HDEL": return "\(responses.count { $0.existed })"
        case "HINCRBY": return String(decoding: responses[0].value ?? [], as: UTF8.self)
        case "HINCRBYFLOAT", "HGETEX", "HGETDEL":
            return responses.map { Self.text($0.value) }.joined(separator: " ")
        case "HPERSIST": return responses.map { "\($0.persistReply)" }.joined(separator: " ")
        default: return responses.map { "\($0.expireReply)" }.joined(separator: " ")
        }
    }

    /// The update that a command on one value is, by the name that it has for names.
    private static func update(
        _ command: String, _ words: inout ArraySlice<String>, isField: Bool = false,
        at now: Timestamp
    ) throws(DatabaseError) -> ValueUpdate {
        func integer(_ text: String) throws(DatabaseError) -> Int64 {
            guard let number = Int64(canonical: raw(text)) else {
                throw DatabaseError(.invalidRequest, "value is not an integer or out of range")
            }
            return number
        }
        func lifetime(_ word: String, _ text: String) throws(DatabaseError) -> Lifetime {
            let number = UInt64(max(0, try integer(text)))
            return switch word {
            case "EX", "EXPIRE": .lasting(number * 1_000)
            case "PX", "PEXPIRE": .lasting(number)
            case "EXAT", "EXPIREAT": .until(Timestamp(milliseconds: number * 1_000))
            default: .until(Timestamp(milliseconds: number))
            }
        }
        switch command {
        case "SET", "GETSET", "SETNX", "GETEX":
            let change: ValueUpdate.Change =
                command == "GETEX" ? .keep : .set(raw(words.removeFirst()))
            var update = ValueUpdate(change)
            if command == "SETNX" { update.options = .ifAbsent }
            if command.hasPrefix("GET") { update.options = .returnsValue }
            while let word = words.popFirst() {
                switch word {
                case "NX": update.options.insert(.ifAbsent)
                case "XX": update.options.insert(.ifPresent)
                case "GET": update.options.insert(.returnsValue)
                case "KEEPTTL": update.lifetime = .kept
                case "PERSIST": update.lifetime = .dropped
                default: update.lifetime = try lifetime(word, words.removeFirst())
                }
            }
            return update
        case "DEL": return ValueUpdate(.remove)
        case "GETDEL": return ValueUpdate(.remove, nil, .returnsValue)
        case "APPEND": return ValueUpdate(.append(raw(words.removeFirst())))
        case "SETRANGE":
            let offset = UInt32(try integer(words.removeFirst()))
            return ValueUpdate(.overwrite(offset: offset, raw(words.removeFirst())))
        case "INCRBY": return ValueUpdate(.add(try integer(words.removeFirst())))
        case "DECRBY": return ValueUpdate(.add(-(try integer(words.removeFirst()))))
        case "INCRBYFLOAT":
            let text = raw(words.removeFirst())
            return ValueUpdate(.addDecimal(try DecimalNumber(increment: text, isField: isField)))
        case "PERSIST": return ValueUpdate(.keep, .dropped, .ifWithDeadline)
        default:
            var update = ValueUpdate(.keep, try lifetime(command, words.removeFirst()))
            for word in words {
                let conditions: [String: UpdateOptions] = [
                    "NX": .ifWithoutDeadline, "XX": .ifWithDeadline, "GT": .ifLater,
                    "LT": .ifEarlier,
                ]
                update.options.insert(conditions[word]!)
            }
            return update
        }
    }

    private static func text(_ bytes: Bytes?) -> String {
        guard let bytes else { return "nil" }
        return "'\(String(decoding: bytes, as: UTF8.self).replacing("\0", with: "␀"))'"
    }

    private static func text(_ value: StoredValue?) -> String {
        text(value.map { Bytes($0.content) })
    }
}
