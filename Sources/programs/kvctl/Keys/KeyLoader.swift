// Writes keys to the live keyspace through a router, with the caller's permissions.

import KVBase
import RESP
import RecordFiles
import ShardCore

/// Batches keys into transactions. A hash that needs several steps has `KeyWrites.marker` until the last one.
final class KeyLoader {
    struct Counts {
        var created = 0
        var replaced = 0
        /// Existing keys that were left unchanged.
        var kept = 0
        var expired = 0
        /// Of hashes that were written.
        var expiredFields = 0
    }

    private struct Write {
        var entry: KeyEntry
        var transactions: [[[Bytes]]]
        var expiredFields: Int

        var isTable: Bool { if case .table = entry.content { true } else { false } }
        var isString: Bool { if case .string = entry.content { true } else { false } }
        var isAtomic: Bool { transactions.count == 1 && !isTable }
    }

    private enum Action {
        case keep, create, replace
        /// Replace the fields of a live table. Tables are never dropped.
        case refill
    }

    /// A batch stays well within the limits of a transaction.
    private static let batchKeysMax = 128
    private static let batchCommandsMax = 2_048
    private static let batchBytesMax = 1 << 20
    private static let attemptsMax = 10
    /// The controller's limit for conversions of hashes.
    private static let tablesMax = Limits.tablesMax / 2

    private(set) var counts = Counts()
    /// The hash that is partly written.
    private(set) var unfinished: Bytes?

    private let connection: KeyspaceConnection
    private let prefix: Bytes
    private let replaces: Bool
    private let isDryRun: Bool
    private let isSharded: Bool
    /// Unix milliseconds. A key that expires later than this but before it is written is deleted by that write.
    private var now: UInt64
    private var batch: [Write] = []
    private var batchKeys: Set<Bytes> = []
    private var (batchCommands, batchBytes) = (0, 0)
    /// For the table that the next entry continues.
    private var tableAction: Action?
    /// The tables that the caller can see, and those that this run adds.
    private var tableCount: Int?

    init(
        _ connection: KeyspaceConnection, prefix: Bytes, replaces: Bool, isDryRun: Bool
    ) throws(Failure) {
        self.connection = connection
        self.prefix = prefix
        self.replaces = replaces
        self.isDryRun = isDryRun
        isSharded = try connection.isSharded()
        now = try connection.time()
    }

    func add(_ source: KeyEntry) throws(Failure) {
        guard var entry = source.unexpired(at: now) else {
            counts.expired += 1
            return
        }
        entry.key = prefix + entry.key
        let write = Write(
            entry: entry, transactions: KeyWrites.transactions(for: entry),
            expiredFields: source.fields.count - entry.fields.count)
        try validate(write)
        if let tableAction { return try fillTable(write, tableAction) }
        let commands = write.transactions[0]
        let bytes = entry.byteCount + commands.count * entry.key.count
        if !write.isAtomic || batchKeys.contains(entry.key) || batch.count >= Self.batchKeysMax
            || batchCommands + commands.count > Self.batchCommandsMax
            || batchBytes + bytes > Self.batchBytesMax
        {
            try flush()
        }
        batch.append(write)
        batchKeys.insert(entry.key)
        batchCommands += commands.count
        batchBytes += bytes
        if !write.isAtomic { try flush() }
    }

    func flush() throws(Failure) {
        guard !batch.isEmpty else { return }
        if isSharded, !isDryRun { try applyEach(batch) } else { try apply(batch, attempt: 1) }
        (batch, batchKeys, batchCommands, batchBytes) = ([], [], 0, 0)
        now = try connection.time()
    }

    private func validate(_ write: Write) throws(Failure) {
        let key = write.entry.key
        guard key.count <= Limits.keyBytesMax else {
            throw Failure(key: key, "with the prefix, it exceeds \(Limits.keyBytesMax) bytes")
        }
        guard !write.isTable || connection.database.hasTables else {
            throw Failure(
                key: key,
                "it is a table, and tables exist only in database 0; leave it out with --match")
        }
        guard !write.isTable || key.withUnsafeBytes(Limits.isValidTableName) else {
            throw Failure(
                key: key,
                "a table needs a name of 1 to 128 printable ASCII characters, without spaces or a leading _"
            )
        }
        guard !write.entry.fields.contains(where: { $0.name == KeyWrites.marker }) else {
            throw Failure(
                key: key,
                "the source has an unfinished import of this hash; use another export or point in time"
            )
        }
    }

    private func actions(for writes: [Write]) throws(Failure) -> [Action] {
        let keys = writes.map(\.entry.key)
        // One command for the common case. In a cluster without `_keys`, each one waits for a controller.
        if keys.count > 1, try connection.replies(to: [redis("EXISTS") + keys]) == [.integer(0)] {
            return writes.map { _ in .create }
        }
        let kinds = try connection.kinds(of: keys)
        var actions: [Action] = kinds.map { $0 == .missing ? .create : replaces ? .replace : .keep }
        let hashes = kinds.indices.filter { actions[$0] == .keep && kinds[$0] != .string }
        let markers = try connection.replies(
            to: hashes.map { redis("HEXISTS") + [keys[$0], KeyWrites.marker] })
        for (index, reply) in zip(hashes, markers) where reply == .integer(1) {
            actions[index] = .replace
        }
        for index in kinds.indices where kinds[index] == .table && actions[index] == .replace {
            try checkRefill(with: writes[index].entry)
            actions[index] = .refill
        }
        return actions
    }

    private func checkRefill(with entry: KeyEntry) throws(Failure) {
        func refusal(_ problem: String) -> Failure {
            Failure(key: entry.key, "it is now a table\(problem); drop it first, or use --prefix")
        }
        if case .string = entry.content { throw refusal(", which a string cannot replace") }
        guard entry.expires == nil else { throw refusal(", which cannot have a TTL") }
        guard try connection.describe(table: entry.key)?.hasOptions != true else {
            throw refusal(" with options")
        }
    }

    /// Refuses before the live key is deleted, and in a dry run.
    private func reserveTable(for key: Bytes) throws(Failure) {
        if tableCount == nil {
            let names = try connection.run([redis("KV.TABLES")], on: key)[0].elements ?? []
            // KV.TABLES omits `_keys`.
            tableCount = names.count + 1
        }
        guard let count = tableCount, count < Self.tablesMax else {
            throw Failure(
                key: key,
                "hashes become tables only while there are fewer than \(Self.tablesMax) tables; drop some first"
            )
        }
        tableCount = count + 1
    }

    /// In a sharded database, a batch cannot be one transaction. Strings need none, and are pipelined.
    private func applyEach(_ writes: [Write]) throws(Failure) {
        let strings = writes.filter(\.isString)
        let replies = try connection.replies(
            to: strings.map { $0.transactions[0][0] + redis("NX") })
        var existing: [Write] = []
        for (write, reply) in zip(strings, replies) {
            if case .error(let message) = reply { throw Failure(key: write.entry.key, message) }
            if reply != .null {
                count(write, .create)
            } else if replaces {
                existing.append(write)
            } else {
                count(write, .keep)
            }
        }
        for (write, reply) in zip(
            existing, try connection.replies(to: existing.map { $0.transactions[0][0] }))
        {
            if case .error(let message) = reply { throw Failure(key: write.entry.key, message) }
            count(write, .replace)
        }
        for write in writes where !write.isString { try apply([write], attempt: 1) }
    }

    private func apply(_ writes: [Write], attempt: Int) throws(Failure) {
        let planned = Array(zip(writes, try actions(for: writes)))
        let committed = planned.filter { $0.1 == .create || $0.1 == .replace }
        for (write, _) in committed where write.isTable && attempt == 1 {
            try reserveTable(for: write.entry.key)
        }
        var outcome = KeyspaceConnection.Commit.done
        if isDryRun {
            try connection.checkWritePermission(
                on: planned.filter { $0.1 != .keep }.map(\.0.entry.key))
        } else if !committed.isEmpty {
            outcome = try connection.commit(
                committed.flatMap { $0.0.transactions[0] },
                ifMissing: replaces ? [] : committed.filter { $0.1 == .create }.map(\.0.entry.key))
        }
        switch outcome {
        case .done:
            for (write, action) in planned { try complete(write, action) }
        case _ where writes.count > 1:
            // The keys are in different groups, or one of them is at fault.
            try apply(Array(writes[..<(writes.count / 2)]), attempt: 1)
            try apply(Array(writes[(writes.count / 2)...]), attempt: 1)
        case _ where attempt < Self.attemptsMax: try apply(writes, attempt: attempt + 1)
        case .conflict:
            throw Failure(key: writes[0].entry.key, "other clients keep creating and deleting it")
        case .refused(let message): throw Failure(key: writes[0].entry.key, message)
        }
    }

    /// Does what remains after the batch's transaction.
    private func complete(_ write: Write, _ action: Action) throws(Failure) {
        let (key, writes) = (write.entry.key, action != .keep && !isDryRun)
        if write.isTable || action == .refill {
            if writes { try prepareTable(key, clears: action == .refill) }
            return try fillTable(write, action)
        }
        for step in write.transactions.dropFirst() where writes {
            unfinished = key
            switch try connection.commit(step) {
            case .done: break
            case .conflict: throw Failure(unexpectedReplyTo: "EXEC")
            case .refused(let message): throw Failure(key: key, message)
            }
        }
        count(write, action)
    }

    private func prepareTable(_ key: Bytes, clears: Bool) throws(Failure) {
        unfinished = key
        // KV.PUT also converts an inline hash, which needs no permission to create tables.
        try connection.run([redis("KV.PUT") + [key, KeyWrites.marker, []]], on: key)
        guard clears else { return }
        let signals = SignalWatch()
        var cursor: Bytes?
        repeat {
            if signals.waitForStop(milliseconds: 0) { throw Failure(.interrupted, "stopped") }
            let names = try connection.list(table: key, cursor: &cursor).map(\.name)
                .filter { $0 != KeyWrites.marker }
            try checkMarker(of: key)
            if !names.isEmpty { try connection.run([redis("HDEL") + [key] + names], on: key) }
        } while cursor != nil
    }

    private func fillTable(_ write: Write, _ action: Action) throws(Failure) {
        let (key, hasMore) = (write.entry.key, write.entry.hasMore)
        if action != .keep, !isDryRun {
            try checkMarker(of: key)
            try connection.run(KeyWrites.commands(setting: write.entry.fields, of: key), on: key)
            if !hasMore { try unmark(key) }
        }
        tableAction = hasMore ? action : nil
        count(write, action)
    }

    private func unmark(_ key: Bytes) throws(Failure) {
        // The reply to HDEL would not tell, because it may be a retry.
        try checkMarker(of: key)
        try connection.run([redis("HDEL") + [key, KeyWrites.marker]], on: key)
    }

    /// Commands address a table by name, and a drop or swap gives that to another one.
    private func checkMarker(of key: Bytes) throws(Failure) {
        let found = try connection.run([redis("HEXISTS") + [key, KeyWrites.marker]], on: key)
        guard found == [.integer(1)] else {
            throw Failure(
                key: key,
                "another client deleted or replaced it while it was written; retry with --replace")
        }
    }

    private func count(_ write: Write, _ action: Action) {
        if action != .keep { counts.expiredFields += write.expiredFields }
        guard !write.entry.hasMore else { return }
        unfinished = nil
        switch action {
        case .keep: counts.kept += 1
        case .create: counts.created += 1
        case .replace, .refill: counts.replaced += 1
        }
    }
}
