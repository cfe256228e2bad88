// Redis commands that a router sends to the leader of a shard for evaluation. Format version 6.

import KVBase
import RESP
import SecurityCore

public struct Program: Sendable {
    public struct WatchedKey: Sendable {
        public var key: Bytes
        /// The key's sequencer at the time of WATCH; for a missing key, `.zero` or a token of `AbsenceWatches`.
        public var sequencer: Sequencer

        public init(key: Bytes, sequencer: Sequencer) {
            self.key = key
            self.sequencer = sequencer
        }
    }

    /// How a blocked command waits at the leader.
    public struct Blocking: Sendable {
        /// When the client was blocked, in nanoseconds since 1970. The oldest waiter is woken first.
        public var since: UInt64
        /// The longest time that the leader holds the response of a wait that is not registered.
        public var duration: Nanoseconds

        public init(since: UInt64, duration: Nanoseconds) {
            self.since = since
            self.duration = duration
        }
    }

    /// The optional fields at the end of a program, each of which begins with its tag. They need format version 7,
    /// because older nodes accept no bytes after the commands.
    private enum Field: UInt8 {
        case convertsHashes = 1
        case user = 2
        case scripts = 20
        case channelRules = 30
        case reportsShardingObstacles = 31
        case registration = 35
        case transfer = 40
    }

    public var version: RESPVersion
    /// All commands take effect, or none. Otherwise each is atomic alone, and the leader may stop after any of them.
    public var isTransaction = false
    public var largeHashes = LargeHashes.paged
    /// Whether the transaction must fail without effect unless it meets a paged hash or makes one. After that failure,
    /// the router runs it as ordinary record operations.
    public var requiresPagedHash = false
    /// The router converts large inline hashes to tables, so the result lists them. A command that exceeds a size limit
    /// ends the program, and fails a whole transaction. Needs `FormatVersion.conversionRequests`.
    public var convertsHashes = false
    /// A dropped table. A key whose record still reserves the name for this table counts as missing.
    public var droppedTable = TableID.none
    /// The keys that the router knows as tables. Any other table name ends the program, so the router looks it up.
    public var tableNames: Set<Bytes> = []
    /// The user's permissions in this database, for the calls of scripts; nil if the user has all. Routers check the
    /// commands themselves.
    public var rules: [AccessRule]?
    /// The user's permissions on pub/sub channels; nil if they are those of `rules`. Needs
    /// `FormatVersion.databasePermissions`.
    public var channelRules: [AccessRule]?
    /// The result lists the scripts that a sharded database would have stopped. Needs `FormatVersion.shardingVerdicts`.
    public var reportsShardingObstacles = false
    /// The name of the client's user, by which the leader shares its time. Empty below `FormatVersion.fairShares`.
    public var user = ""
    public var watched: [WatchedKey] = []
    public var blocking: Blocking?
    /// The number under which a `wait` registers its command. If nil, the leader holds the response instead.
    public var registration: UInt64?
    /// The commands, encoded in RESP.
    public var commands: Bytes = []
    /// The size of the commands, if they exceed a frame. The leader then fetches them into `pieces`, which may end
    /// within a command, and `commands` is empty. Needs `FormatVersion.largeCommits`.
    public var transfer: TransferSize?
    public var pieces: [Bytes] = []
    public var scripts = ProgramScripts()
    /// How much longer `commands` would be if each call had its script's source in place of the digest. Not encoded.
    public var inlinedScriptBytes = 0

    public init(version: RESPVersion) { self.version = version }

    /// The size of the commands and their scripts.
    public var byteCount: Int { inlineByteCount + (transfer?.byteCount ?? 0) }
    /// The size of those that travel in the request.
    public var inlineByteCount: Int { commands.count + scripts.byteCount }

    public func encode() -> Bytes { encodeForQuotas().bytes }

    /// Also returns how many of the bytes quotas do not count: they charge at most the size at format version 6, so that
    /// an upgrade makes no command cost more.
    public func encodeForQuotas() -> (bytes: Bytes, unchargedBytes: Int) {
        var writer = ByteWriter(reserving: inlineByteCount + 64)
        writer.write(version.rawValue)
        writer.write(isTransaction)
        writer.write(largeHashes.rawValue)
        writer.write(requiresPagedHash)
        writer.write(droppedTable)
        writer.write(list: tableNames.sorted { compareBytes($0, $1) < 0 }) { $0.write($1) }
        writer.write(rules != nil)
        rules?.encode(into: &writer)
        writer.write(list: watched) { writer, watched in
            writer.write(watched.key)
            writer.write(watched.sequencer)
        }
        writer.write(blocking != nil)
        if let blocking {
            writer.write(blocking.since)
            writer.write(blocking.duration.count)
        }
        writer.write(commands)
        let chargedBytes = writer.count + inlinedScriptBytes
        if let registration {
            writer.write(Field.registration.rawValue)
            writer.write(registration)
        }
        if let transfer {
            writer.write(Field.transfer.rawValue)
            transfer.encode(into: &writer)
        }
        if !scripts.isEmpty {
            writer.write(Field.scripts.rawValue)
            scripts.encode(into: &writer)
        }
        if convertsHashes { writer.write(Field.convertsHashes.rawValue) }
        if !user.isEmpty {
            writer.write(Field.user.rawValue)
            writer.write(user)
        }
        if let channelRules {
            writer.write(Field.channelRules.rawValue)
            channelRules.encode(into: &writer)
        }
        if reportsShardingObstacles { writer.write(Field.reportsShardingObstacles.rawValue) }
        let unchargedBytes = max(0, writer.count - chargedBytes)
        return (writer.take(), unchargedBytes)
    }

    public init(_ bytes: UnsafeRawBufferPointer) throws(DatabaseError) {
        var reader = ByteReader(bytes)
        version = try reader.readEnum()
        isTransaction = try reader.readBool()
        largeHashes = try reader.readEnum()
        requiresPagedHash = try reader.readBool()
        droppedTable = try reader.read()
        tableNames = Set(
            try reader.readList(elementBytesMin: 4) { (reader) throws(DatabaseError) in
                try reader.readBytes()
            })
        if try reader.readBool() { rules = try [AccessRule](from: &reader) }
        watched = try reader.readList(elementBytesMin: 20) { (reader) throws(DatabaseError) in
            WatchedKey(key: try reader.readBytes(), sequencer: try reader.readSequencer())
        }
        if try reader.readBool() {
            blocking = Blocking(
                since: try reader.readUInt64(), duration: Nanoseconds(try reader.readUInt64()))
        }
        commands = try reader.readBytes()
        while !reader.isAtEnd {
            switch try reader.readEnum(Field.self) {
            case .registration: registration = try reader.readUInt64()
            case .transfer: transfer = try TransferSize(from: &reader)
            case .scripts: scripts = try ProgramScripts(from: &reader)
            case .convertsHashes: convertsHashes = true
            case .user: user = try reader.readString()
            case .channelRules: channelRules = try [AccessRule](from: &reader)
            case .reportsShardingObstacles: reportsShardingObstacles = true
            }
        }
    }
}
