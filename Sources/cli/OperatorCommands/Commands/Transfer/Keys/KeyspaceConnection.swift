// Pipelines and transactions on Redis keys, with retries.

import KVBase
import OperatorClient
import RESP
import RecordFiles
import ShardCore

final class KeyspaceConnection: KeyServer {
    enum Commit {
        case done
        /// The transaction did not run: a key that had to be absent exists, or changed while it was watched.
        case conflict
        case refused(String)
    }

    /// A watched key. The watch ends with the connection that began it.
    struct Watch {
        let key: Bytes
        let router: RouterConnection
    }

    let database: DatabaseID
    private let cluster: Cluster
    private let session: RouterSession
    private let signals = SignalWatch()
    /// The pause between the WATCH, EXISTS and MULTI steps of a transaction, which lets the rate quota recover. It
    /// grows after each quota refusal, because a refusal discards the watches and restarts the transaction.
    private var quotaPauseMilliseconds = 0
    private var knownCommands: Set<String>?

    init(_ cluster: Cluster, _ database: DatabaseID) throws(Failure) {
        self.database = database
        self.cluster = cluster
        session = RouterSession(cluster) { () throws(Failure) in
            let router = try cluster.router()
            // Also logs in, which a pipeline does not.
            try cluster.call(redis("SELECT", "\(database)"), at: router)
            return router
        }
        try session.reach()
    }

    // MARK: Pipelines

    func replies(to commands: [[Bytes]]) throws(Failure) -> [RESPReply] {
        var replies = [RESPReply](repeating: .null, count: commands.count)
        var pending = Array(commands.indices)
        guard !pending.isEmpty else { return [] }
        try session.call { (router) throws(ClientError) in
            let results = try session.exchange(pending.map { commands[$0] }, router)
            var transient: ClientError?
            for (index, result) in zip(Swift.exchange(&pending, with: []), results) {
                do throws(ClientError) {
                    replies[index] = try result.get()
                } catch {
                    transient = error
                    pending.append(index)
                }
            }
            if let transient { throw transient }
        }
        return replies
    }

    // MARK: Transactions

    /// Runs idempotent commands in one transaction. Returns `.conflict`, and runs nothing, if one of the keys in
    /// `missing` exists or changes before the commit.
    func commit(_ commands: [[Bytes]], ifMissing missing: [Bytes] = []) throws(Failure) -> Commit {
        let outcome = try session.call { (router) throws(ClientError) -> Commit? in
            var start = [redis("UNWATCH")]
            if !missing.isEmpty {
                start.append(redis("WATCH") + missing)
                if let refusal = Self.refusal(in: try session.sequence(start, router)) {
                    return refusal
                }
                start = []
            }
            do throws(ClientError) {
                if !missing.isEmpty {
                    guard pause() else { return nil }
                    let found = try session.sequence([redis("EXISTS") + missing], router)
                    guard found == [.integer(0)] else {
                        return Self.refusal(in: found) ?? .conflict
                    }
                    guard pause() else { return nil }
                }
                start += [redis("MULTI")] + commands + [redis("EXEC")]
                let replies = try session.sequence(start, router)
                let results = replies.last?.elements
                return Self.refusal(in: replies + (results ?? []))
                    ?? (results == nil ? .conflict : .done)
            } catch {
                // The smallest quota admits one key per second.
                let longest = 1_000 * (missing.count + 1)
                if error.isOverQuota {
                    quotaPauseMilliseconds = min(2 * quotaPauseMilliseconds + 50, longest)
                }
                throw error
            }
        }
        guard let outcome else { throw Failure(.interrupted, "stopped") }
        quotaPauseMilliseconds = quotaPauseMilliseconds * 7 / 8
        return outcome
    }

    /// Runs `commands`, which only read, in one transaction, and returns the reply to EXEC.
    func readAtomically(_ commands: [[Bytes]]) throws(Failure) -> RESPReply {
        try session.readAtomically(commands)
    }

    /// Begins to watch `key` in place of any other. Returns nil if it has become a table.
    func watch(_ key: Bytes) throws(Failure) -> Watch? {
        let (reply, router) = try session.call { (router) throws(ClientError) in
            (try session.sequence([redis("UNWATCH"), redis("WATCH") + [key]], router)[1], router)
        }
        guard case .error(let message) = reply else { return Watch(key: key, router: router) }
        guard try kinds(of: [key]) == [.table] else { throw Failure(key: key, message) }
        return nil
    }

    /// Ends `watch`, and returns whether its key is certainly unchanged.
    func isUnchanged(_ watch: Watch) throws(Failure) -> Bool {
        let read = redis("EXISTS") + [watch.key]
        // A quota that refuses EXEC discards the watch, so wait until it admits commands.
        try run([read], on: watch.key)
        var isFirstAttempt = true
        return try session.call { (router) throws(ClientError) -> Bool in
            guard exchange(&isFirstAttempt, with: false), router === watch.router else {
                return false
            }
            return try session.sequence([redis("MULTI"), read, redis("EXEC")], router)[2].elements
                != nil
        }
    }

    /// Waits for the quota to recover. Returns false after Ctrl-C.
    private func pause() -> Bool { !signals.waitForStop(milliseconds: quotaPauseMilliseconds) }

    private static func refusal(in replies: [RESPReply]) -> Commit? {
        for case .error(let message) in replies { return .refused(message) }
        return nil
    }

    /// Throws if the user may not write one of `keys`.
    func checkWritePermission(on keys: [Bytes]) throws(Failure) {
        let replies = try session.call { (router) throws(ClientError) in
            try session.queueAndDiscard(keys.map { redis("SET") + [$0, []] }, router)
                .map { (result) throws(ClientError) in try result.get() }
        }
        for case (let key, .error(let message)) in zip(keys, replies) {
            throw Failure(key: key, message)
        }
    }

    /// Throws if the user may not create the table `name`.
    func checkCreatePermission(on name: Bytes) throws(Failure) {
        if let message = try session.denial(of: redis("KV.CREATE") + [name]) {
            throw Failure(key: name, message)
        }
    }

    // MARK: Queries

    /// Returns the lowercase names of the commands that the routers support. Subcommands have the form `client|list`.
    func commandNames() throws(Failure) -> Set<String> {
        if let knownCommands { return knownCommands }
        guard let names = try replies(to: [redis("COMMAND", "LIST")])[0].elements else {
            throw Failure(unexpectedReplyTo: "COMMAND LIST")
        }
        let known = Set(names.compactMap { $0.text?.lowercased() })
        knownCommands = known
        return known
    }

    /// Estimates the bytes that `key` takes. Returns 0 if it is missing.
    func size(of key: Bytes) throws(Failure) -> Int64 {
        try run([redis("MEMORY", "USAGE") + [key]], on: key)[0].integer ?? 0
    }

    func hasScripts() throws(Failure) -> Bool { try commandNames().contains("eval_ro") }

    func isSharded() throws(Failure) -> Bool {
        guard database != .zero else { return false }
        let lines = try replies(to: [redis("INFO", "keyspace")])[0].text?.split(
            whereSeparator: \.isNewline)
        return lines?.contains { $0.hasPrefix("database_\(database):sharded=1") } == true
    }

    func kinds(of keys: [Bytes]) throws(Failure) -> [KeyKind] {
        var kinds = try types(of: keys)
        guard database.hasTables else { return kinds }
        let hashes = kinds.indices.filter { kinds[$0] == .value(.hash) }
        let command = redis("OBJECT", "ENCODING")
        for (index, reply) in zip(hashes, try replies(to: hashes.map { command + [keys[$0]] })) {
            if case .error(let message) = reply { throw Failure(key: keys[index], message) }
            // A hash with pages has the same encoding.
            if reply.text == "hashtable", keys[index].withUnsafeBytes(Limits.isValidTableName),
                try describe(table: keys[index]) != nil
            {
                kinds[index] = .table
            }
        }
        return kinds
    }

    /// Describes a table, or returns nil if it does not exist.
    func describe(table: Bytes) throws(Failure) -> TableDescription? {
        let reply = try replies(to: [redis("KV.DESCRIBE") + [table]])[0]
        if case .error(let message) = reply {
            guard FrozenText.isMissingTable(message) else { throw Failure(key: table, message) }
            return nil
        }
        let description = try TableDescription(reply)
        return description.isPagedHash ? nil : description
    }

    /// Returns the page of the table's records at `cursor`, without their TTLs, and advances `cursor`. Pass a nil
    /// cursor for the first page; it is set to nil after the last page.
    func list(table: Bytes, cursor: inout Bytes?) throws(Failure) -> [KeyEntry.Field] {
        let command = RecordPage.command(table: table, limit: 1_000, cursor: cursor)
        guard let page = RecordPage(try run([command], on: table)[0]) else {
            throw Failure(unexpectedReplyTo: "KV.LIST")
        }
        cursor = page.cursor
        return page.records.map { KeyEntry.Field(name: $0.key, value: $0.value) }
    }

    /// Like `list`, but with the records' TTLs.
    func listWithTTLs(table: Bytes, cursor: inout Bytes?) throws(Failure) -> [KeyEntry.Field] {
        let command = RecordPage.command(table: table, limit: 1_000, cursor: cursor)
        let page = try session.timedPage(command, of: table)
        cursor = page.cursor
        return page.records.map { .init(name: $0.key, value: $0.value, expires: $0.deadline) }
    }
}
