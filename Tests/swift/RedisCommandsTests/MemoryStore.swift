// A second implementation of `StoreOperation`: synchronous, in memory, without a connection or tables.

import KVBase
import RESP
import RedisCommands
import ShardCore
import Testing
import ValueCore

/// Parses an inline command, and finds its definition.
func withCommand<Value>(
    _ text: String, _ body: (DataCommand, ParsedCommand) throws -> Value
) throws -> Value {
    var outcome: Result<Value, any Error>?
    var reader = CommandReader()
    try Bytes("\(text)\r\n".utf8).withUnsafeBytes { bytes in
        try reader.receive(bytes) { command in
            guard case .command(let command) = command else { return true }
            let words = text.lowercased().split(separator: " ")
            let name = words.prefix(words[0] == "object" ? 2 : 1).joined(separator: "|")
            let found = (DataCommand.topLevel + ObjectCommands.all).first { $0.spec.name == name }
            outcome = found.map { found in
                let variant = found.variants.first { $0.applies(command) }
                return Result { try body(variant?.command ?? found, command) }
            }
            return true
        }
    }
    return try #require(outcome).get()
}

final class MemoryStore {
    var now = Timestamp(milliseconds: 1_000_000)
    private var records: [Bytes: StoredValue] = [:]
    private var buffers: [UnsafeMutableRawBufferPointer] = []

    deinit { for buffer in buffers { buffer.deallocate() } }

    /// The reply, with spaces for line ends.
    func run(_ text: String, _ version: RESPVersion = .two) throws -> String {
        var writer = RESPWriter(version: version)
        do {
            try withCommand(text) { try run($0, $1, &writer) }
        } catch let error as DatabaseError {
            writer.error(error)
        }
        return String(decoding: writer.bytes, as: UTF8.self).split(separator: "\r\n").joined(
            separator: " ")
    }

    private func run(
        _ definition: DataCommand, _ command: ParsedCommand, _ writer: inout RESPWriter
    ) throws {
        let hash = definition.target == .keys ? nil : command[1]
        let results: [StoreResult]
        switch definition.operation {
        case .get(let projection, let parse):
            results = try parse(command).positions.map {
                try get(command[$0], in: hash, projection)
            }
        case .scan(let parse):
            let entries = try hash.map(fields) ?? keys()
            return try parse(command).writeReply(fields: entries, sequencer: .zero, into: &writer) {
                entries.prefix(abs($0)).map {
                    ListedRecord(
                        key: Bytes($0.name), value: Bytes($0.value.content), sequencer: .zero)
                }
            }
        case .put(let ifAbsent, let parse):
            let puts = try parse(command).positions.map {
                FieldUpdate(command[$0], ValueUpdate(.set(command[$0 + 1])))
            }
            let isRefused =
                try ifAbsent && puts.contains { try get($0.name, in: hash, .metadata).exists }
            results =
                isRefused
                ? [StoreResult(exists: true, isApplied: false)] : try update(puts, in: hash)
        case .delete(let parse):
            let deletes = try parse(command).positions.map {
                FieldUpdate(command[$0], ValueUpdate(.remove))
            }
            results = try update(deletes, in: hash)
        case .update(_, let parse):
            let request = try parse(command)
            results = try update(request.fields(of: command), in: hash, if: request.condition)
        case .copy(let parse):
            let isCopied = try copy(command[1], to: command[2], parse(command))
            results = [StoreResult(exists: true, isApplied: isCopied)]
        }
        try definition.reply?.bound(to: command).write(count: results.count, into: &writer) {
            results[$0]
        }
    }

    private func find(_ key: UnsafeRawBufferPointer) throws -> StoredValue? {
        try records[Bytes(key)]?.found(at: now)
    }

    private func get(
        _ key: UnsafeRawBufferPointer, in hash: UnsafeRawBufferPointer?, _ projection: Projection
    ) throws -> StoreResult {
        var value = try find(key)
        if let hash { value = try fields(hash).first { $0.name.elementsEqual(key) }?.value }
        if projection == .string { try value?.expect(.string) }
        if projection == .stringOrMissing, value?.kind != .string { value = nil }
        // Omit what was not requested, so that a definition cannot rely on it.
        if projection == .metadata { value?.content = keep([]) }
        var result = StoreResult(found: value)
        if projection == .expiry { result.now = now }
        return result
    }

    private func fields(_ key: UnsafeRawBufferPointer) throws -> [InlineHash.Field] {
        try fields(of: find(key))
    }

    private func fields(of hash: StoredValue?) throws -> [InlineHash.Field] {
        guard let hash else { return [] }
        var iterator = try InlineHash(hash).fields(at: now)
        var fields: [InlineHash.Field] = []
        while let field = try iterator.next() { fields.append(field) }
        return fields
    }

    /// As the fields of a temporary hash, which sorts them.
    private func keys() throws -> [InlineHash.Field] {
        let names = records.filter { !$0.value.isOver(at: now) }.map {
            FieldUpdate(keep($0.key), ValueUpdate(.set(keep([]))))
        }
        let outcome = try RecordUpdate(.fields(names)).apply(to: nil, at: now)
        guard case .put(let hash) = outcome.effect else { return [] }
        return try fields(of: stored(hash))
    }

    private func update(
        _ updates: [FieldUpdate], in hash: UnsafeRawBufferPointer?, if condition: UpdateOptions = []
    ) throws -> [StoreResult] {
        let outcome = try hash.map { try apply(.fields(updates, condition), to: $0) }
        let answers =
            try outcome?.fields ?? updates.map { try apply(.value($0.update), to: $0.name).answer }
        return answers.map {
            var result = StoreResult($0, value: $0.value.map(keep))
            if outcome?.answer.isMet == false { result.isApplied = false }
            return result
        }
    }

    private func copy(
        _ source: UnsafeRawBufferPointer, to destination: UnsafeRawBufferPointer,
        _ request: CopyRequest
    ) throws -> Bool {
        guard let value = try find(source) else {
            if request.removesSource { throw DatabaseError.noSuchKey }
            return false
        }
        guard try request.replacesDestination || find(destination) == nil else { return false }
        if request.removesSource { records[Bytes(source)] = nil }
        records[Bytes(destination)] = value
        return true
    }

    private func apply(_ action: RecordUpdate.Action, to key: UnsafeRawBufferPointer) throws
        -> ValueOutcome
    {
        let outcome = try RecordUpdate(action).apply(to: records[Bytes(key)], at: now)
        switch outcome.effect {
        case .unchanged: break
        case .removed: records[Bytes(key)] = nil
        case .put(let value): records[Bytes(key)] = stored(value)
        }
        return outcome
    }

    private func stored(_ value: NewValue) -> StoredValue {
        StoredValue(kind: value.kind, deadline: value.deadline, content: keep(value.content))
    }

    /// A copy that lives as long as the store.
    private func keep(_ bytes: Bytes) -> UnsafeRawBufferPointer {
        let buffer = UnsafeMutableRawBufferPointer.allocate(byteCount: bytes.count, alignment: 1)
        buffer.copyBytes(from: bytes)
        buffers.append(buffer)
        return UnsafeRawBufferPointer(buffer)
    }
}
