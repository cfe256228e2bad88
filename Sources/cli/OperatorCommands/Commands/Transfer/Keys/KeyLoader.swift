// Writes keys to the live keyspace through a router, with the caller's permissions.

import KVBase
import RESP
import RecordFiles
import ShardCore

/// Writes keys to the cluster, batched into transactions. A hash that needs several transactions is marked as
/// incomplete, by the field `KeyWrites.marker`, until the last one. Other large collections use `StagedCollection`.
final class KeyLoader {
    struct Counts {
        var created = 0
        var replaced = 0
        /// The number of existing keys that were left unchanged.
        var kept = 0
        var keptNames = KeyFindings()
        var expired = 0
        /// The number of hash fields that were left out because they had expired.
        var expiredFields = 0
    }

    private struct Write {
        var entry: KeyEntry
        var transactions: [[[Bytes]]]
        var expiredFields: Int

        var isTable: Bool { entry.content.isTable }
        var isString: Bool { entry.content.type == .string }
        var isStaged: Bool { transactions.isEmpty }
        var isAtomic: Bool { transactions.count == 1 && !isTable && !entry.hasMore }
    }

    private enum Action {
        case keep, create, replace
        /// Replace the fields of a live table. Tables are never dropped.
        case refill
        /// Write to a live table without records, which is what a run leaves that stops just after creating it.
        case fillEmpty
        /// Do not write the key, because it has expired.
        case skip
    }

    /// The maximum number of keys in one batch. All batch limits are well below the limits of a transaction.
    private static let batchKeysMax = 128
    private static let batchCommandsMax = 2_048
    private static let batchBytesMax = 1 << 20
    private static let batchElementsMax = 2 * CollectionWrites.chunkElementsMax
    private static let attemptsMax = 10

    private(set) var counts = Counts()
    /// The key of a hash that is only partly written, if there is one.
    private(set) var unfinished: Bytes?

    private let connection: KeyspaceConnection
    private let prefix: Bytes
    private let replaces: Bool
    private let isDryRun: Bool
    private let isSharded: Bool
    /// The router's clock after the last batch, in Unix milliseconds. Keys that have expired by then are skipped. For a
    /// key that expires later but before it is written, the write acts as a delete.
    private var now: UInt64
    private var batch: [Write] = []
    private var batchKeys: Set<Bytes> = []
    private var (batchCommands, batchBytes, batchElements) = (0, 0, 0)
    /// The action chosen for a large key that arrives in several parts, while more parts are expected; otherwise nil.
    private var openAction: Action?
    private var staged: StagedCollection?
    /// The number of tables visible to the user, plus the tables that this run adds. Nil until the first table is
    /// added.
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
        let left =
            openAction == nil ? source.unexpired(at: now) : source.withoutFields(expiredAt: now)
        guard var entry = left, openAction != .skip else {
            return count(Write(entry: source, transactions: [], expiredFields: 0), .skip)
        }
        entry.key = prefix + entry.key
        let write = Write(
            entry: entry, transactions: openAction == nil ? KeyWrites.transactions(for: entry) : [],
            expiredFields: source.fields.count - entry.fields.count)
        try validate(write)
        if let openAction {
            return try entry.content.isCollection
                ? stage(write, openAction) : fill(write, openAction)
        }
        let commands = write.transactions.first ?? []
        let bytes = entry.byteCount + commands.count * entry.key.count
        let elements = entry.content.isCollection ? entry.content.count : 0
        if !write.isAtomic || batchKeys.contains(entry.key) || batch.count >= Self.batchKeysMax
            || batchCommands + commands.count > Self.batchCommandsMax
            || batchBytes + bytes > Self.batchBytesMax
            || batchElements + elements > Self.batchElementsMax
        {
            try flush()
        }
        batch.append(write)
        batchKeys.insert(entry.key)
        batchCommands += commands.count
        batchBytes += bytes
        batchElements += elements
        if !write.isAtomic { try flush() }
    }

    /// Abandons a large key of which only the first parts were added. This is allowed only in a dry run.
    func withdraw() {
        precondition(isDryRun, "internal error: a key was withdrawn after a write")
        openAction = nil
    }

    func flush() throws(Failure) {
        guard !batch.isEmpty else { return }
        if isSharded, !isDryRun { try applyEach(batch) } else { try apply(batch, attempt: 1) }
        (batch, batchKeys, batchCommands, batchBytes, batchElements) = ([], [], 0, 0, 0)
        now = try connection.time()
    }

    private func validate(_ write: Write) throws(Failure) {
        let key = write.entry.key
        guard key.count <= Limits.keyBytesMax else {
            throw Failure(key: key, "with the prefix, it exceeds \(Limits.keyBytesMax) bytes")
        }
        guard !key.withUnsafeBytes(ReservedKey.isReserved) else {
            throw Failure(key: key, DatabaseError.reservedKey.message)
        }
        // A hash that fits one record stays inline if a field is too large for a page. In database 0, the key may
        // be a table, whose fields may have longer names.
        if case .hash = write.entry.content, !connection.database.hasTables,
            write.entry.hasMore || ElementLimits.exceedsRecord(write.entry),
            let excess = ElementLimits.excess(in: write.entry.content)
        {
            throw Failure(key: key, "it has \(excess)")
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
        let hashes = kinds.indices.filter {
            actions[$0] == .keep && (kinds[$0] == .table || kinds[$0] == .value(.hash))
        }
        let markers = try connection.replies(
            to: hashes.map { redis("HEXISTS") + [keys[$0], KeyWrites.marker] })
        for (index, reply) in zip(hashes, markers) where reply == .integer(1) {
            actions[index] = .replace
        }
        for index in kinds.indices where kinds[index] == .table && actions[index] == .replace {
            try checkRefill(with: writes[index].entry)
            actions[index] = .refill
        }
        for index in kinds.indices where kinds[index] == .table && actions[index] == .keep {
            if try canFillEmptyTable(with: writes[index]) { actions[index] = .fillEmpty }
        }
        return actions
    }

    private func canFillEmptyTable(with write: Write) throws(Failure) -> Bool {
        guard write.isTable, write.entry.hasMore || !write.entry.fields.isEmpty,
            try connection.describe(table: write.entry.key)?.hasOptions == false
        else { return false }
        var cursor: Bytes?
        return try connection.list(table: write.entry.key, cursor: &cursor).isEmpty && cursor == nil
    }

    private func checkRefill(with entry: KeyEntry) throws(Failure) {
        func refusal(_ problem: String) -> Failure {
            Failure(key: entry.key, "it is now a table\(problem); drop it first, or use --prefix")
        }
        guard entry.content.type == .hash else {
            throw refusal(", which a \(entry.content.type.rawValue) cannot replace")
        }
        guard entry.expires == nil else { throw refusal(", which cannot have a TTL") }
        guard try connection.describe(table: entry.key)?.hasOptions != true else {
            throw refusal(" with options")
        }
    }

    /// Counts a new table for `key` against the limit of tables, and throws if the limit is reached. Call it before deleting
    /// the existing key.
    private func reserveTable(for key: Bytes) throws(Failure) {
        if tableCount == nil {
            let names = try connection.run([redis("KV.TABLES")], on: key)[0].elements ?? []
            // KV.TABLES omits `_keys`.
            tableCount = names.count + 1
        }
        guard let count = tableCount, count < Limits.tablesMax else {
            throw Failure(
                key: key,
                "a cluster can hold at most \(Limits.tablesMax) tables; drop some first"
            )
        }
        tableCount = count + 1
    }

    /// Writes a batch to a sharded database, where it cannot be one transaction. Strings are pipelined, and every other
    /// key is written separately.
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
        let committed = planned.filter { !$0.0.isStaged && ($0.1 == .create || $0.1 == .replace) }
        for (write, _) in committed where write.isTable && attempt == 1 {
            try reserveTable(for: write.entry.key)
        }
        var outcome = KeyspaceConnection.Commit.done
        if isDryRun {
            let written = planned.filter { $0.1 != .keep }.map(\.0)
            let temporary = written.filter(\.isStaged).map {
                StagedCollection.stagingKey(for: $0.entry.key, isSharded: isSharded)
            }
            try connection.checkWritePermission(on: written.map(\.entry.key) + temporary)
            for (write, _) in committed where write.isTable {
                try connection.checkCreatePermission(on: write.entry.key)
            }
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

    /// Finishes writing a key after its batch was committed: writes the data that did not fit in the batch's
    /// transaction, and updates `counts`.
    private func complete(_ write: Write, _ action: Action) throws(Failure) {
        let (key, writes) = (write.entry.key, action != .keep && !isDryRun)
        if write.isStaged { return try stage(write, action) }
        if write.isTable || action == .refill {
            if writes { try prepareTable(key, action) }
            return try fill(write, action)
        }
        if write.entry.hasMore { return try fill(write, action) }
        if writes { try commit(write.transactions.dropFirst(), on: key) }
        count(write, action)
    }

    private func commit(_ steps: some Sequence<[[Bytes]]>, on key: Bytes) throws(Failure) {
        for step in steps {
            unfinished = key
            switch try connection.commit(step) {
            case .done: break
            case .conflict: throw Failure(unexpectedReplyTo: "EXEC")
            case .refused(let message): throw Failure(key: key, message)
            }
        }
    }

    /// Appends one part of a large collection to a temporary key. After the last part, publishes the collection under
    /// its real key. Writes nothing in a dry run or if `action` is `.keep`.
    private func stage(_ write: Write, _ action: Action) throws(Failure) {
        guard action != .keep, !isDryRun else { return count(write, action) }
        var collection =
            staged.take() ?? StagedCollection(write.entry, isSharded: isSharded, connection)
        try collection.append(write.entry)
        guard !write.entry.hasMore else {
            staged = collection
            return count(write, action)
        }
        switch try collection.publish(expires: write.entry.expires, replaces: replaces) {
        case .written: count(write, action)
        case .kept: count(write, .keep)
        case .expired: count(write, .skip)
        }
    }

    /// Leaves a table that has only the incomplete-import marker.
    private func prepareTable(_ key: Bytes, _ action: Action) throws(Failure) {
        unfinished = key
        if action == .create || action == .replace {
            try connection.run([redis("KV.CREATE") + [key] + redis("IFMISSING")], on: key)
        }
        try connection.run([redis("KV.PUT") + [key, KeyWrites.marker, []]], on: key)
        guard action == .refill else { return }
        let signals = SignalWatch()
        var cursor: Bytes?
        repeat {
            try signals.check()
            let names = try connection.list(table: key, cursor: &cursor).map(\.name)
                .filter { $0 != KeyWrites.marker }
            try checkMarker(of: key)
            if !names.isEmpty { try connection.run([redis("HDEL") + [key] + names], on: key) }
        } while cursor != nil
    }

    /// Writes one part of a large table or hash, and removes its incomplete-import marker after the last part.
    private func fill(_ write: Write, _ action: Action) throws(Failure) {
        guard action != .keep, !isDryRun else { return count(write, action) }
        let (entry, key) = (write.entry, write.entry.key)
        unfinished = key
        do throws(Failure) {
            try checkMarker(of: key)
            if entry.expires == nil {
                // Not in a transaction: it may be a table, or become one, with shards in several groups.
                try connection.run(KeyWrites.commands(setting: entry.fields, of: key), on: key)
            } else {
                try commit(KeyWrites.transactions(adding: entry), on: key)
            }
            if !entry.hasMore { try unmark(key) }
        } catch {
            // The marker expires with the hash.
            guard error.code == .refused, let expires = entry.expires,
                try expires <= connection.time()
            else { throw error }
            return count(write, .skip)
        }
        count(write, action)
    }

    private func unmark(_ key: Bytes) throws(Failure) {
        // Check first: HDEL may be retried, so its reply does not show whether the marker was still there.
        try checkMarker(of: key)
        try connection.run([redis("HDEL") + [key, KeyWrites.marker]], on: key)
    }

    /// Throws if the hash `key` has lost its incomplete-import marker field, as when it was dropped or swapped.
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
        openAction = write.entry.hasMore ? action : nil
        guard !write.entry.hasMore else { return }
        unfinished = nil
        switch action {
        case .skip: counts.expired += 1
        case .keep:
            counts.kept += 1
            // A flush leaves tables in place, so undoing one should rarely replace them.
            let (code, text) =
                write.isTable
                ? (
                    "table",
                    "live tables, which no flush deletes; --replace would discard their later changes"
                )
                : ("key", "existing keys, which --replace overwrites")
            counts.keptNames.add(write.entry.key, code, text)
        case .create, .fillEmpty: counts.created += 1
        case .replace, .refill: counts.replaced += 1
        }
    }
}
