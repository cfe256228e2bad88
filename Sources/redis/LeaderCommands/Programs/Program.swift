// Redis commands that a router sends to the leader of a shard for evaluation.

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

    public struct Shard: Hashable, Sendable {
        public var id: ShardID
        public var epoch: Epoch

        public init(id: ShardID, epoch: Epoch) {
            self.id = id
            self.epoch = epoch
        }
    }

    /// How a blocked command waits at the leader.
    public struct Blocking: Sendable {
        /// When the client was blocked, in nanoseconds since 1970. The oldest waiter is woken first.
        public var since: UInt64
        /// Unused. It stays in the encoding because release 0.5 expects it.
        public var duration: Nanoseconds

        public init(since: UInt64, duration: Nanoseconds) {
            self.since = since
            self.duration = duration
        }
    }

    /// The optional fields at the end of a program, each of which begins with its tag.
    private enum Field: UInt8 {
        case convertsHashes = 1
        case user = 2
        case otherShards = 3
        case sequencerPlaceholder = 4
        case abortsOnOverflow = 5
        case scripts = 20
        case channelRules = 30
        case reportsShardingObstacles = 31
        case registration = 35
        case isRetry = 36
        case transfer = 40
    }

    public var version: RESPVersion
    /// Whether all commands take effect, or none. If false, each command is atomic by itself, and the leader may stop
    /// after any of them.
    public var isTransaction = false
    public var largeHashes = LargeHashes.paged
    /// Whether the transaction must fail without effect unless it reads or creates a paged hash. Only routers of
    /// release 0.5 set it.
    public var requiresPagedHash = false
    /// Whether a command that exceeds a size limit ends a pipeline, so that the router can send it in parts. Routers of
    /// release 0.5 rely on two more effects: the result lists the large inline hashes, which they convert to tables,
    /// and a hash read that is too large fails its whole transaction.
    public var stopsAtSizeLimit = false
    /// Whether a write that is too large for its hash fails the whole transaction, instead of only that command.
    public var abortsOnOverflow = false
    /// The further shards of a split `_keys` that the program uses, all in the group of its own shard. Only a program
    /// within a `transact` operation may have any.
    public var otherShards: [Shard] = []
    /// What replies show as the sequencer of an inline hash that the transaction itself has written. The real one is
    /// issued after the evaluation, and the router substitutes it.
    public var sequencerPlaceholder: Sequencer?
    /// A table that the router knows to be dropped, or `.none`. A key whose record still reserves its name for this
    /// table counts as missing.
    public var droppedTable = TableID.none
    /// The keys that the router knows to be names of tables. A command that meets any other table name ends the
    /// program, so that the router can look the table up.
    public var tableNames: Set<Bytes> = []
    /// The user's permissions in this database, against which the leader checks the commands that scripts call; nil if
    /// the user has all permissions. Routers check the program's own commands.
    public var rules: [AccessRule]?
    /// The user's permissions on pub/sub channels; nil if `rules` applies to channels too.
    public var channelRules: [AccessRule]?
    /// Whether the result must report the scripts that would have failed in a sharded database.
    public var reportsShardingObstacles = false
    /// The name of the client's user, by which the leader divides its time fairly among users.
    public var user = ""
    public var watched: [WatchedKey] = []
    public var blocking: Blocking?
    /// The router's number for a blocked command, under which the leader registers the wait and then responds at once.
    /// Every `wait` request has one.
    public var registration: UInt64?
    /// Whether the only command has blocked before, so that it keeps waiting while its keys have another type. Needs
    /// `FormatVersion.markedRetries`.
    public var isRetry = false
    /// The commands, encoded in RESP.
    public var commands: Bytes = []
    /// The size of the commands, if they exceed a frame. The leader then fetches them into `pieces`, which may end
    /// within a command, and `commands` is empty.
    public var transfer: TransferSize?
    public var pieces: [Bytes] = []
    public var scripts = ProgramScripts()
    /// How many bytes longer `commands` would be if each EVALSHA carried its script's source in place of the digest.
    /// Used for quotas, and not sent to the leader.
    public var inlinedScriptBytes = 0

    public init(version: RESPVersion) { self.version = version }

    /// The bytes of the commands and their scripts, including commands that are fetched in pieces.
    public var byteCount: Int { inlineByteCount + (transfer?.byteCount ?? 0) }
    /// The bytes of the commands and scripts that travel in the request itself, without those fetched in pieces.
    public var inlineByteCount: Int { commands.count + scripts.byteCount }

    public func encode() -> Bytes { encodeForQuotas().bytes }

    /// Encodes the program, and also returns how many of the bytes quotas do not count. Quotas do not charge
    /// for the optional fields, so that a new field makes no command cost more.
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
        if isRetry { writer.write(Field.isRetry.rawValue) }
        if let transfer {
            writer.write(Field.transfer.rawValue)
            transfer.encode(into: &writer)
        }
        if !scripts.isEmpty {
            writer.write(Field.scripts.rawValue)
            scripts.encode(into: &writer)
        }
        if stopsAtSizeLimit { writer.write(Field.convertsHashes.rawValue) }
        if abortsOnOverflow { writer.write(Field.abortsOnOverflow.rawValue) }
        if !otherShards.isEmpty {
            writer.write(Field.otherShards.rawValue)
            writer.write(list: otherShards) { writer, shard in
                writer.write(shard.id)
                writer.write(shard.epoch)
            }
        }
        if let sequencerPlaceholder {
            writer.write(Field.sequencerPlaceholder.rawValue)
            writer.write(sequencerPlaceholder)
        }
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
            case .isRetry: isRetry = true
            case .transfer: transfer = try TransferSize(from: &reader)
            case .scripts: scripts = try ProgramScripts(from: &reader)
            case .convertsHashes: stopsAtSizeLimit = true
            case .abortsOnOverflow: abortsOnOverflow = true
            case .otherShards:
                otherShards = try reader.readList(elementBytesMin: 8) {
                    (reader) throws(DatabaseError) in
                    Shard(id: try reader.read(), epoch: try reader.read())
                }
            case .sequencerPlaceholder: sequencerPlaceholder = try reader.readSequencer()
            case .user: user = try reader.readString()
            case .channelRules: channelRules = try [AccessRule](from: &reader)
            case .reportsShardingObstacles: reportsShardingObstacles = true
            }
        }
    }
}
