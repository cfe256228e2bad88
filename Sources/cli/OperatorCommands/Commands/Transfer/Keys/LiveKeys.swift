// Reads the keys that match a pattern from a router or a Redis server, with the caller's permissions.

import KVBase
import RESP
import RecordFiles

/// Reads the current keys of a server. Like SCAN, it is not a snapshot: it returns every key that exists throughout the
/// read, and a Redis server may return a key twice.
///
/// A router's keys are each read from one view, or else in pages while the key is watched. A Redis server's are read in
/// pages, since it would block its other clients for a whole key; `KeyVerifier` then finds what changed meanwhile.
final class LiveKeys: KeySource {
    /// The first page and the TTLs of a key, which one pipeline reads for many keys.
    private struct Beginning {
        var cursor: ValueCursor
        /// The first page of the value, or nil if it was too large for a reply.
        var page: KeyEntry.Content?
        var expires: UInt64?
        var history: StreamHistory?
        var hasGroups = false
    }

    /// Keys per pipeline. Their values must fit a router's output buffer.
    private static let batchKeys = 64
    /// The most attempts to read a key that keeps changing.
    private static let attemptsMax = 50

    /// Whether the server has PEXPIRETIME (Redis 7.0). Without it, expiry times are computed from PTTL and vary between
    /// reads.
    private(set) var hasExpiryTimes = true
    /// Whether the server has TTLs for hash fields (Redis 7.4).
    private var hasFieldTTLs = true

    private let connection: any KeyServer
    /// `connection` as a `KeyspaceConnection` if the server is a Rangekeeper router; nil if it is a Redis server.
    private let router: KeyspaceConnection?
    private let pattern: Bytes
    private let signals = SignalWatch()

    init(matching pattern: GlobPattern = GlobPattern(Bytes("*".utf8)), _ connection: any KeyServer)
    {
        self.pattern = pattern.bytes
        self.connection = connection
        router = connection as? KeyspaceConnection
    }

    func read(_ emit: (KeyItem) throws(Failure) -> Void) throws(Failure) {
        var cursor = "0"
        var last: Bytes?
        repeat {
            try signals.check()
            let scan = redis("SCAN", cursor, "COUNT", "1000", "MATCH") + [pattern]
            guard let parts = try connection.run([scan], on: pattern)[0].elements, parts.count == 2,
                let next = parts[0].text, let page = parts[1].elements
            else { throw Failure(unexpectedReplyTo: "SCAN") }
            cursor = next
            var keys = page.compactMap(\.bytes)
            if router != nil {
                // A router's pages are sorted, and may overlap.
                keys = Array(keys.drop { key in last.map { compareBytes(key, $0) <= 0 } ?? false })
                last = keys.last ?? last
                keys.removeAll(where: CollectionWrites.isStaging)
            }
            try read(keys, emit)
        } while cursor != "0"
    }

    /// Reads the values of `keys` and passes them to `emit`, in order. Missing keys are skipped.
    func read(_ keys: [Bytes], _ emit: (KeyItem) throws(Failure) -> Void) throws(Failure) {
        for start in stride(from: 0, to: keys.count, by: Self.batchKeys) {
            try read(Array(keys[start...].prefix(Self.batchKeys)), attempt: 1, emit)
        }
    }

    private func read(
        _ keys: [Bytes], attempt: Int, _ emit: (KeyItem) throws(Failure) -> Void
    ) throws(Failure) {
        let found = Array(zip(keys, try connection.kinds(of: keys)))
        var cursors: [ValueCursor] = []
        for case (let key, .value(let type)) in found { cursors.append(ValueCursor(key, type)) }
        var views = try scriptReplies(for: cursors)[...]
        var beginnings = try begin(router == nil ? cursors : [])[...]
        for (key, kind) in found {
            switch kind {
            case .missing: continue
            case .foreign(let type):
                try emit(.foreign(key: key, type: type))
                continue
            case .table: if try readTable(key, emit) { continue }
            case .value(let type):
                if let router {
                    if try read(key, type, views.removeFirst(), at: router, emit) { continue }
                } else if let beginning = beginnings.removeFirst(),
                    let last = try readPages(after: beginning, emit)
                {
                    try emit(.entry(last))
                    continue
                }
            }
            guard attempt < Self.attemptsMax else {
                throw Failure(key: key, "it changed during each of \(attempt) attempts to read it")
            }
            try signals.check(after: 10 * (attempt - 1))
            try read([key], attempt: attempt + 1, emit)
        }
    }

    /// Runs `KeyView.script` for each key of a router.
    private func scriptReplies(for keys: [ValueCursor]) throws(Failure) -> [RESPReply] {
        guard let router, !keys.isEmpty else { return [] }
        guard try router.hasScripts() else { return keys.map { _ in .null } }
        return try router.replies(to: keys.map { KeyView.script(for: $0.key, $0.type) })
    }

    /// Emits a key of a router, given the reply to its script. Returns false if it must be read again.
    private func read(
        _ key: Bytes, _ type: KeyType, _ reply: RESPReply, at router: KeyspaceConnection,
        _ emit: (KeyItem) throws(Failure) -> Void
    ) throws(Failure) -> Bool {
        var found = try KeyView.parse(script: reply, key, type)
        if case .large = found, try router.size(of: key) <= KeyView.bytesMax {
            found = try KeyView.parse(
                try router.readAtomically(KeyView.transaction(for: key, type)), key, type)
        }
        switch found {
        case .view(let view):
            try view.emitParts(emit)
            return true
        case .missing: return false
        case .large, .unavailable: return try readWatched(key, type, at: router, emit)
        }
    }

    /// Emits a key that is read in pages, and throws if it changes meanwhile. Returns false instead if nothing of it
    /// was emitted, so that it can be read again.
    private func readWatched(
        _ key: Bytes, _ type: KeyType, at router: KeyspaceConnection,
        _ emit: (KeyItem) throws(Failure) -> Void
    ) throws(Failure) -> Bool {
        guard let watch = try router.watch(key),
            let beginning = try begin([ValueCursor(key, type)])[0]
        else { return false }
        var hasEmitted = false
        let last = try readPages(after: beginning) { (item) throws(Failure) in
            hasEmitted = true
            try emit(item)
        }
        if let last, try router.isUnchanged(watch) {
            try emit(.entry(last))
            return true
        }
        guard hasEmitted else { return false }
        throw Failure(
            key: key,
            "it cannot be read at once, and may have changed while it was read; stop its writers, or read"
                + " the backup with kvctl keys export --at")
    }

    /// Reads the first page and the TTLs of each cursor's key. An element of the result is nil if its key was deleted
    /// or changed its type meanwhile.
    private func begin(_ cursors: [ValueCursor]) throws(Failure) -> [Beginning?] {
        guard !cursors.isEmpty else { return [] }
        let expiry = redis(hasExpiryTimes ? "PEXPIRETIME" : "PTTL")
        // The clock is read next to each TTL, because the pages in between take time.
        let clock = hasExpiryTimes ? [] : [redis("TIME")]
        let replies = try connection.replies(
            to: cursors.flatMap { [$0.command, expiry + [$0.key]] + clock })
        if hasExpiryTimes, replies[1].isUnknownCommand {
            hasExpiryTimes = false
            return try begin(cursors)
        }
        var beginnings: [Beginning?] = []
        for (index, var cursor) in cursors.enumerated() {
            let first = index * (2 + clock.count)
            let (reply, ttl) = (replies[first], replies[first + 1])
            if case .error(let message) = ttl { throw Failure(key: cursor.key, message) }
            guard let time = ttl.integer, time != -2, !reply.isError(beginning: "WRONGTYPE") else {
                beginnings.append(nil)
                continue
            }
            let origin = hasExpiryTimes ? 0 : try replies[first + 2].time()
            let page = try cursor.advance(reply)
            beginnings.append(
                Beginning(
                    cursor: cursor, page: page, expires: UInt64(exactly: time).map { origin + $0 }))
        }
        try addFieldTTLs(to: &beginnings)
        try addStreamDetails(to: &beginnings)
        return beginnings
    }

    private func addFieldTTLs(to beginnings: inout [Beginning?]) throws(Failure) {
        var (indices, hashes) = ([Int](), [(key: Bytes, fields: [KeyEntry.Field])]())
        for case (let index, let beginning?) in beginnings.enumerated() {
            guard case .hash(let fields)? = beginning.page else { continue }
            indices.append(index)
            hashes.append((beginning.cursor.key, fields))
        }
        for (index, fields) in zip(indices, try withTTLs(hashes)) {
            if let fields {
                beginnings[index]?.page = .hash(fields)
            } else {
                beginnings[index] = nil
            }
        }
    }

    private func addStreamDetails(to beginnings: inout [Beginning?]) throws(Failure) {
        let streams = beginnings.enumerated().compactMap { index, beginning in
            beginning.flatMap {
                $0.cursor.type == .stream ? (index: index, key: $0.cursor.key) : nil
            }
        }
        let replies = try connection.replies(
            to: streams.map { redis("XINFO", "STREAM") + [$0.key] })
        for ((index, key), reply) in zip(streams, replies) {
            if reply.isError(beginning: "ERR no such key") || reply.isError(beginning: "WRONGTYPE")
            {
                beginnings[index] = nil
            } else if case .error(let message) = reply {
                // The router or the leader may lack XINFO. The history is then unknown, and there are no consumer groups.
                guard router != nil else { throw Failure(key: key, message) }
            } else {
                beginnings[index]?.history = try reply.streamHistory()
                beginnings[index]?.hasGroups = reply.member("groups")?.integer ?? 0 > 0
            }
        }
    }

    /// Reads the remaining pages of a key, emits all its parts but the last, and returns that. Returns nil if the key
    /// has no elements left, in which case the caller reads it again.
    private func readPages(
        after beginning: Beginning, _ emit: (KeyItem) throws(Failure) -> Void
    ) throws(Failure) -> KeyEntry? {
        var (cursor, page) = (beginning.cursor, beginning.page)
        let key = cursor.key
        var parts = KeyAssembler(key: key, cursor.type, expires: beginning.expires)
        let groups =
            beginning.hasGroups ? try LiveGroups(of: key, on: connection) : nil
        while true {
            if let page, let full = parts.add(page) { try emit(.entry(full)) }
            if cursor.isAtEnd { break }
            try signals.check()
            page = try cursor.advance(try connection.replies(to: [cursor.command])[0])
            guard case .hash(let fields)? = page else { continue }
            guard let timed = try withTTLs([(key, fields)])[0] else {
                throw Failure(key: key, "its type changed while it was read")
            }
            page = .hash(timed)
        }
        try groups?.read { (group) throws(Failure) in
            try signals.check()
            if let full = parts.add(group) { try emit(.entry(full)) }
        }
        return parts.finish(history: beginning.history)
    }

    /// Emits all records of a table, or `.omitted` if it has non-default options. Returns false if it does not exist.
    private func readTable(
        _ key: Bytes, _ emit: (KeyItem) throws(Failure) -> Void
    ) throws(Failure) -> Bool {
        guard let router, let table = try router.describe(table: key) else { return false }
        guard !table.hasOptions else {
            try emit(.omitted(table: String(decoding: key, as: UTF8.self)))
            return true
        }
        var cursor: Bytes?
        repeat {
            let fields = try router.listWithTTLs(table: key, cursor: &cursor)
            guard try router.describe(table: key)?.id == table.id
            else { throw Failure(key: key, "the table was dropped or replaced during the export") }
            try emit(.entry(KeyEntry(key: key, .table(fields), hasMore: cursor != nil)))
        } while cursor != nil
        return true
    }

    /// Returns each hash's fields with their expiry times, omitting fields that were deleted meanwhile. An element of
    /// the result is nil if its key now has another type.
    private func withTTLs(
        _ hashes: [(key: Bytes, fields: [KeyEntry.Field])]
    ) throws(Failure) -> [[KeyEntry.Field]?] {
        guard hasFieldTTLs else { return hashes.map(\.fields) }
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
            if reply.isUnknownCommand {
                hasFieldTTLs = false
                return hashes.map(\.fields)
            }
            if case .error(let line) = reply {
                guard line.hasPrefix("WRONGTYPE") else {
                    throw Failure(key: hashes[chunk.hash].key, line)
                }
                result[chunk.hash] = nil
                continue
            }
            let times = (reply.elements ?? []).compactMap(\.integer)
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
