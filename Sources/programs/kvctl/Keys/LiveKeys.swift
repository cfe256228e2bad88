// Reads the keys that match a pattern through a router, with the caller's permissions.

import KVBase
import RESP
import RecordFiles

/// Not a snapshot: it returns every key that exists throughout, as SCAN does.
final class LiveKeys: KeySource {
    /// Keys per pipeline. Their values must fit a router's output buffer.
    private static let batchKeys = 64
    /// For a key that changes while it is read.
    private static let attemptsMax = 50

    private let connection: KeyspaceConnection
    private let pattern: Bytes
    private let signals = SignalWatch()

    init(matching pattern: GlobPattern, _ connection: KeyspaceConnection) {
        self.pattern = pattern.bytes
        self.connection = connection
    }

    func read(_ emit: (KeyItem) throws(Failure) -> Void) throws(Failure) {
        var cursor = "0"
        var last: Bytes?
        repeat {
            if signals.waitForStop(milliseconds: 0) { throw Failure(.interrupted, "stopped") }
            let scan = redis("SCAN", cursor, "COUNT", "1000", "MATCH") + [pattern]
            guard let parts = try connection.run([scan], on: pattern)[0].elements, parts.count == 2,
                let next = parts[0].text, let page = parts[1].elements
            else { throw Failure(unexpectedReplyTo: "SCAN") }
            cursor = next
            // Pages are sorted, and may overlap.
            var keys = page.compactMap(\.bytes).drop { key in
                last.map { compareBytes(key, $0) <= 0 } ?? false
            }
            last = keys.last ?? last
            while !keys.isEmpty {
                try read(Array(keys.prefix(Self.batchKeys)), attempt: 1, emit)
                keys = keys.dropFirst(Self.batchKeys)
            }
        } while cursor != "0"
    }

    private func read(
        _ keys: [Bytes], attempt: Int, _ emit: (KeyItem) throws(Failure) -> Void
    ) throws(Failure) {
        let found = Array(zip(keys, try connection.kinds(of: keys)))
        var entries = try entries(of: found.filter { $0.1 == .string || $0.1 == .inlineHash })[...]
        for (key, kind) in found where kind != .missing {
            if kind == .table {
                if try readTable(key, emit) { continue }
            } else if let entry = entries.removeFirst() {
                try emit(.entry(entry))
                continue
            }
            guard attempt < Self.attemptsMax else {
                throw Failure(key: key, "it changed during each of \(attempt) attempts to read it")
            }
            // A hash that is being converted is briefly neither inline nor a table.
            if signals.waitForStop(milliseconds: 10 * (attempt - 1)) {
                throw Failure(.interrupted, "stopped")
            }
            try read([key], attempt: attempt + 1, emit)
        }
    }

    /// Nil for a key that was deleted or changed its type meanwhile.
    private func entries(
        of keys: [(Bytes, KeyspaceConnection.KeyKind)]
    ) throws(Failure) -> [KeyEntry?] {
        let (get, getAll, expiry) = (redis("GET"), redis("HGETALL"), redis("PEXPIRETIME"))
        let replies = try connection.replies(
            to: keys.flatMap { key, kind in
                [(kind == .string ? get : getAll) + [key], expiry + [key]]
            })
        let hashes = try withTTLs(
            keys.indices.map { (keys[$0].0, replies[2 * $0].fields(stride: 2) ?? []) })
        return keys.indices.map { index in
            guard case .integer(let time) = replies[2 * index + 1], time != -2 else { return nil }
            let (key, expires) = (keys[index].0, UInt64(exactly: time))
            if let value = replies[2 * index].bytes {
                return KeyEntry(key: key, .string(value), expires: expires)
            }
            guard let fields = hashes[index], !fields.isEmpty else { return nil }
            let entry = KeyEntry(key: key, .hash(fields), expires: expires)
            return entry.byteCount - key.count <= Limits.valueBytesMax ? entry : nil
        }
    }

    /// False if there is no such table.
    private func readTable(
        _ key: Bytes, _ emit: (KeyItem) throws(Failure) -> Void
    ) throws(Failure) -> Bool {
        guard let table = try connection.describe(table: key) else { return false }
        guard !table.hasOptions else {
            try emit(.omitted(table: String(decoding: key, as: UTF8.self)))
            return true
        }
        var cursor: Bytes?
        repeat {
            let page = try connection.list(table: key, cursor: &cursor)
            guard let fields = try withTTLs([(key, page)])[0],
                try connection.describe(table: key)?.id == table.id
            else { throw Failure(key: key, "the table was dropped or replaced during the export") }
            try emit(.entry(KeyEntry(key: key, .table(fields, hasMore: cursor != nil))))
        } while cursor != nil
        return true
    }

    /// Each hash's fields with their expiry times, without those deleted meanwhile; nil if it is no longer a hash.
    private func withTTLs(
        _ hashes: [(key: Bytes, fields: [KeyEntry.Field])]
    ) throws(Failure) -> [[KeyEntry.Field]?] {
        var chunks: [(hash: Int, fields: [KeyEntry.Field])] = []
        var commands: [[Bytes]] = []
        for (index, hash) in hashes.enumerated() {
            for (fields, _) in KeyWrites.chunks(hash.fields, of: hash.key) {
                chunks.append((index, fields))
                let command =
                    redis("HPEXPIRETIME") + [hash.key] + redis("FIELDS", "\(fields.count)")
                commands.append(command + fields.map(\.name))
            }
        }
        var result = [[KeyEntry.Field]?](repeating: [], count: hashes.count)
        for (chunk, reply) in zip(chunks, try connection.replies(to: commands)) {
            if case .error(let line) = reply {
                guard line.hasPrefix("WRONGTYPE") else {
                    throw Failure(key: hashes[chunk.hash].key, line)
                }
                result[chunk.hash] = nil
                continue
            }
            let times = (reply.elements ?? []).compactMap { element -> Int64? in
                if case .integer(let time) = element { time } else { nil }
            }
            guard times.count == chunk.fields.count else {
                throw Failure(unexpectedReplyTo: "HPEXPIRETIME")
            }
            for (var field, time) in zip(chunk.fields, times) where time != -2 {
                field.expires = UInt64(exactly: time)
                result[chunk.hash]?.append(field)
            }
        }
        return result
    }
}
