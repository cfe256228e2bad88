import KVBase
import LeaderCommands
import RESP
import SecurityCore

/// A router's cache of script sources, by their SHA-1 digests in hexadecimal.
struct ScriptCache {
    private static let bytesMax = 32 << 20
    private static let overheadBytes = 256

    private var sources = FairCache<UserKey, HashedBytes, Bytes>(limit: bytesMax)

    mutating func source(of digest: Bytes, for user: UserKey) -> Bytes? {
        sources.use(HashedBytes(digest), as: user)
    }

    /// Caches a script's source for `user`. If the digest is already cached, its existing source is kept.
    mutating func insert(_ source: Bytes, for digest: Bytes, of user: UserKey) {
        sources.insert(
            source, for: HashedBytes(digest), weight: source.count + Self.overheadBytes, as: user)
    }
}

/// Finds the source for EVALSHA: in the router's cache, or else in the selected database.
final class ScriptResolver {
    private let router: Router
    private let connection: Connection
    private let keyspace: Keyspace
    private let transaction: ClientTransaction
    private let pipeline: Pipeline

    /// The sources that were looked up for the deferred command, by digest. A nil value means that the script is not stored.
    @exclusivity(unchecked) private var found: [Bytes: Bytes?] = [:]

    init(
        _ connection: Connection, _ keyspace: Keyspace, _ transaction: ClientTransaction,
        _ pipeline: Pipeline
    ) {
        router = pipeline.router
        (self.connection, self.keyspace, self.transaction) = (connection, keyspace, transaction)
        self.pipeline = pipeline
    }

    /// Discards the script sources that were looked up for a deferred command. Call this when a command has run without
    /// being deferred.
    func forgetLookups() { if !found.isEmpty { found = [:] } }

    /// Prepares a scripting command for sending: caches its script, or finds the source for EVALSHA, and adds it to
    /// `queued`. Returns true if the command should be queued, and false if it has been answered or deferred. `enqueue`
    /// queues the internal command that reads a source that the cache lacks.
    func prepare(
        _ queued: inout QueuedCommand, _ command: ParsedCommand, _ id: CommandID,
        enqueue: (QueuedCommand) -> Void
    ) throws(DatabaseError) -> Bool {
        switch id.program {
        case nil, .command: return true
        case .script:
            _ = try ScriptCommands.keys(of: command)
            let script = remember(command[1])
            queued.share(script, in: command)
            queued.scriptDigest = script.digest
            return true
        case .scriptByDigest:
            _ = try ScriptCommands.keys(of: command)
            guard let source = source(for: command, enqueue) else { return false }
            let digest = ScriptCommands.digest(command[1])!
            queued.share(ProgramScripts.Script(digest: digest, source: source), in: command)
            queued.scriptDigest = digest
            return true
        case .scriptLoad:
            let digest = remember(command[2]).digest
            // A user who cannot write gets no storage, and so must load the script at each router.
            guard
                connection.isFree
                    || connection.permissions?.prefixes(of: .write).isEmpty == false
            else {
                pipeline.reply { $0.bulk(digest) }
                return false
            }
        case .scriptFlush: router.scriptCache = ScriptCache()
        case .scriptExists: queued.cachedScripts = cachedScripts(among: command)
        }
        // The stored scripts have a slot of their own.
        if transaction.isPlanning, keyspace.isSharded {
            throw .refusedInTransaction(id.spec)
        }
        return true
    }

    /// Returns for each digest of SCRIPT EXISTS whether the router's cache has the script.
    func cachedScripts(among command: ParsedCommand) -> [Bool] {
        (2..<command.count).map { position in
            ScriptCommands.digest(command[position]).flatMap {
                router.scriptCache.source(of: $0, for: connection.user)
            } != nil
        }
    }

    private func remember(_ source: UnsafeRawBufferPointer) -> ProgramScripts.Script {
        let digest = ScriptCommands.text(ofDigest: router.host.sha1(source))
        // The bytes are compared, so that a source with a colliding digest cannot run in place of this one.
        if let cached = router.scriptCache.source(of: digest, for: connection.user),
            cached.withUnsafeBytes({ compareBytes($0, source) }) == 0
        {
            return ProgramScripts.Script(digest: digest, source: cached)
        }
        let script = ProgramScripts.Script(digest: digest, source: Bytes(source))
        router.scriptCache.insert(script.source, for: digest, of: connection.user)
        return script
    }

    private func source(for command: ParsedCommand, _ enqueue: (QueuedCommand) -> Void) -> Bytes? {
        let digest = ScriptCommands.digest(command[1])
        if let digest {
            if let source = router.scriptCache.source(of: digest, for: connection.user) {
                return source
            }
            guard let found = self.found[digest] else {
                lookUp(digest, for: command, enqueue)
                return nil
            }
            if let found { return found }
        }
        router.statistics.count(.other, CommandResult(.invalidRequest))
        pipeline.reply { $0.error("NOSCRIPT", "No matching script. Please use EVAL.") }
        return nil
    }

    private func lookUp(
        _ digest: Bytes, for command: ParsedCommand, _ enqueue: (QueuedCommand) -> Void
    ) {
        guard pipeline.replies.ring.isEmpty || transaction.isPlanning else {
            return pipeline.postpone(command, .waitingForEarlier)
        }
        pipeline.postpone(command, .waitingForTable)
        var queued = QueuedCommand(lookingUp: digest)
        queued.slot = pipeline.openSlot(.scriptLookup)
        enqueue(queued)
    }

    /// Handles the reply to the lookup of a stored script: caches the source if there is one, and runs the deferred
    /// command again. `reply` is a bulk string with the source, a null or an error.
    func didLookUp(_ digest: Bytes, _ reply: Bytes, _ slot: UInt32) {
        let source = try? RESPReply(parsing: reply).bytes
        if let source { router.scriptCache.insert(source, for: digest, of: connection.user) }
        found[digest] = .some(source)
        pipeline.finish(slot) { _ in }
        pipeline.proceed()
    }

    func lookUpDidFail(_ error: DatabaseError, _ slot: UInt32) {
        pipeline.finish(slot) { _ in }
        found = [:]
        pipeline.giveUp(error)
    }
}
