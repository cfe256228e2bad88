import KVBase

/// The atomic multi-key commands (MGET, MSET, DEL, EXISTS) that one connection has in flight. This queue keeps their
/// per-key order, because nodes and `RequestRouter` order a multi-key operation relative to another operation only if
/// both are snapshot reads (`readRecords`). So only such reads may share a key while in flight.
///
/// Responses are handled oldest first. A command that is sent again may see newer data than the reads behind it, so the
/// reads that share a key with it are sent again too.
///
/// A command across hash slots has a *piece* here for each hash slot with several of its keys. A piece shares no key
/// with another command, even if both only read.
struct MultiKeyQueue: Sendable {
    /// The ways to send a command, in the order in which they are tried.
    enum Method: Sendable {
        case snapshotRead
        case transaction
        /// One operation per key: not atomic.
        case perKey
    }

    struct ID: Hashable, Sendable {
        let slot: UInt32
        /// For a piece (a command's keys of one hash slot), the index of its first key in the client's command; nil for
        /// a whole command.
        var piece: Int?
    }

    struct Command: Sendable {
        let slot: UInt32
        /// For a piece (a command's keys of one hash slot), the indexes of its keys in the client's command; `encoded`
        /// then has only those keys. Nil for a whole command.
        let parts: [Int]?
        let encoded: Bytes
        var method: Method
        /// A dropped table whose name is one of the keys. The write ignores the record that still reserves the name.
        var droppedTable = TableID.none
        fileprivate(set) var isRetried = false
        fileprivate let keys: [UInt64]
        fileprivate let isWrite: Bool

        /// `keys` are the hashes of the command's keys.
        init(slot: UInt32, parts: [Int]? = nil, encoded: Bytes, keys: [UInt64], isWrite: Bool) {
            self.slot = slot
            self.parts = parts
            self.encoded = encoded
            self.keys = keys
            self.isWrite = isWrite
            method = isWrite ? .transaction : .snapshotRead
        }

        var id: ID { ID(slot: slot, piece: parts?[0]) }
        var keyCount: Int { keys.count }
    }

    typealias Response = Result<Bytes, DatabaseError>

    private var commands: ArraySlice<Command> = []
    private var responses: [ID: Response] = [:]
    /// The number of keys in each queued piece (a command's keys of one hash slot).
    private(set) var pieces: [ID: Int] = [:]
    /// For the hash of each key, the reply slot of the newest queued command that names it, and whether that command
    /// keeps even reads of the key waiting.
    private var users: [UInt64: (slot: UInt32, isExclusive: Bool)] = [:]
    /// Keys of the commands that were sent again since the queue was last empty.
    private var retriedKeys: Set<UInt64> = []
    /// Whether `MultiKeyExecutor.drain` is running. Handling one response can produce another, and must not recurse.
    var isDraining = false

    var isEmpty: Bool { commands.isEmpty }
    /// The number of queued commands that are sent whole, rather than in pieces by hash slot.
    var wholeCount: Int { commands.count - pieces.count }
    var first: Command? { commands.first }

    /// Whether a new command on the keys with these hashes must wait for queued commands. A snapshot read may share
    /// keys with other whole reads, but waits for the queue to empty once any command has been resent.
    func blocks(_ keys: [UInt64], isSnapshotRead: Bool) -> Bool {
        // Otherwise each read of a steady pipeline would outdate the next one.
        if isSnapshotRead, !retriedKeys.isEmpty { return true }
        return keys.contains { key in users[key].map { $0.isExclusive || !isSnapshotRead } ?? false
        }
    }

    /// Adds a command that is being sent. Precondition: `blocks` is false for its keys.
    mutating func append(_ command: Command) {
        commands.append(command)
        if command.parts != nil { pieces[command.id] = command.keyCount }
        let isExclusive = command.isWrite || command.parts != nil
        for key in command.keys { users[key] = (command.slot, isExclusive) }
    }

    mutating func receive(_ response: Response, for id: ID) {
        responses[id] = response
    }

    /// Removes and returns the response to the first command; nil if it has not arrived.
    mutating func takeResponse() -> Response? {
        first.flatMap { responses.removeValue(forKey: $0.id) }
    }

    /// Whether the first command is a read that must be sent again, because an earlier command on one of its keys was
    /// resent and may have seen newer data.
    var isFirstOutdated: Bool {
        guard let first, !first.isWrite, !first.isRetried else { return false }
        return first.keys.contains(where: retriedKeys.contains)
    }

    /// Replaces the first command with `command`, which is being sent again.
    mutating func retryFirst(as command: Command) {
        commands[commands.startIndex] = command
        commands[commands.startIndex].isRetried = true
        retriedKeys.formUnion(command.keys)
    }

    mutating func removeFirst() {
        let command = commands.removeFirst()
        if command.parts != nil { pieces[command.id] = nil }
        guard !isEmpty else {
            (commands, users, retriedKeys) = ([], [:], [])
            return
        }
        for key in command.keys where users[key]?.slot == command.slot { users[key] = nil }
        // A slice retains the elements that were removed from it.
        if commands.startIndex > commands.count { commands = Array(commands)[...] }
    }
}
