import KVBase
import RESP
import RecordFiles
import ShardCore

/// Builds a large collection under a temporary key and then renames it, so that clients never see a
/// part of it. Every step is idempotent, since the connection retries it.
struct StagedCollection {
    enum Outcome { case written, kept, expired }

    /// The maximum number of bytes that `stagingKey` adds to a key: the suffix and a hash tag.
    static let keyOverheadMax = CollectionWrites.stagingSuffix.count + 8
    /// The TTL of the temporary key, renewed by each step, so that an abandoned one disappears.
    private static let lifetimeSeconds = 86_400

    private let connection: KeyspaceConnection
    private let key: Bytes
    private let type: KeyType
    private let staging: Bytes
    /// The number of elements under the temporary key; nil before the first write to it.
    private var length: Int64?

    init(_ entry: KeyEntry, isSharded: Bool, _ connection: KeyspaceConnection) {
        self.connection = connection
        key = entry.key
        type = entry.content.type
        staging = Self.stagingKey(for: key, isSharded: isSharded)
    }

    /// Returns the temporary key under which the collection `key` is built. It is deterministic, so a repeated import
    /// replaces what an interrupted one left. It begins with `key` if possible, so the same permissions apply.
    static func stagingKey(for key: Bytes, isSharded: Bool) -> Bytes {
        func slot(_ key: Bytes) -> UInt16 { key.withUnsafeBytes { HashSlot.of($0) } }
        let (plain, wanted) = (key + CollectionWrites.stagingSuffix, slot(key))
        guard isSharded, slot(plain) != wanted else { return plain }
        // RENAME needs both keys in one slot, so find a number that hashes to it. Every slot has one below 110,000.
        var number = 0
        while slot(Bytes(String(number).utf8)) != wanted { number += 1 }
        let tag = Bytes("{\(number)}".utf8)
        return key.contains(UInt8(ascii: "{"))
            ? tag + plain : key + tag + CollectionWrites.stagingSuffix
    }

    mutating func append(_ part: KeyEntry) throws(Failure) {
        for chunk in CollectionWrites.chunks(part.content, of: staging) {
            try step(chunk.commands, adding: chunk.count)
        }
        for commands in CollectionWrites.chunks(part.groups, of: staging) {
            try step(commands, adding: 0)
        }
        guard !part.hasMore else { return }
        let ending = CollectionWrites.ending(part.content, of: staging, isEmpty: length == nil)
        if !ending.isEmpty { try step(ending, adding: 0) }
    }

    /// Renames the temporary key to the real key, which expires at `expires` (Unix milliseconds), or never if nil.
    /// Unless `replaces` is set, an existing key is left unchanged and the result is `.kept`.
    func publish(expires: UInt64?, replaces: Bool) throws(Failure) -> Outcome {
        let setTTL = expires.map { redis("PEXPIREAT") + [staging] + redis("\($0)") }
        try connection.run([setTTL ?? redis("PERSIST") + [staging]], on: key)
        let rename = redis(replaces ? "RENAME" : "RENAMENX") + [staging, key]
        let reply = try connection.replies(to: [rename])[0]
        if reply == .integer(0) {
            try discard()
            return .kept
        }
        guard case .error(let message) = reply else { return .written }
        guard reply.isError(beginning: "ERR no such key") else {
            try? discard()
            throw Failure(key: key, message)
        }
        if let expires, try expires <= connection.time() { return .expired }
        // An earlier attempt succeeded, and its reply was lost.
        let found = try connection.replies(to: [CollectionWrites.length(of: key, type)])[0]
        guard found.integer == length else { throw disturbed }
        return .written
    }

    private func discard() throws(Failure) {
        try connection.run([redis("DEL") + [staging]], on: key)
    }

    private mutating func step(_ commands: [[Bytes]], adding count: Int) throws(Failure) {
        // Undoes an earlier attempt at this step.
        var reset: [[Bytes]] = []
        if let length {
            if type == .list { reset = [redis("LTRIM") + [staging] + redis("0", "\(length - 1)")] }
        } else {
            reset = [redis("DEL") + [staging]]
        }
        let renew = redis("EXPIRE") + [staging] + redis("\(Self.lifetimeSeconds)")
        let outcome = try connection.commit(reset + commands + [renew])
        let (before, measure) = (length ?? 0, CollectionWrites.length(of: staging, type))
        let after = try connection.run([measure], on: key)[0].integer ?? -1
        let isExact = after == before + Int64(count)
        switch outcome {
        case .done: break
        // XADD refuses the IDs that an earlier attempt added.
        case .refused where type == .stream && count > 0 && isExact: break
        case .refused(let message): throw Failure(key: key, message)
        case .conflict: throw Failure(unexpectedReplyTo: "EXEC")
        }
        // A source may repeat the members of a set.
        guard isExact || (after >= before && (type == .set || type == .sortedSet)) else {
            throw disturbed
        }
        length = after
    }

    private var disturbed: Failure {
        Failure(key: key, "another client changed its temporary copy; is a second import running?")
    }
}
