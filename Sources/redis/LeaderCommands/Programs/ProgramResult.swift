// The response to a `Program`. It is logged with the effects, so that the next leader can give it too.

import KVBase
import PubSubCore

public struct ProgramResult: Sendable {
    /// Why the program stopped. Commands without a reply had no effect, and neither did an unfinished transaction.
    public enum Ending: Equatable, Sendable {
        /// All commands ran, or a pipeline reached the leader's size or time limit for one request.
        case finished
        /// A watched key has changed, or the condition of a write in the transaction has failed.
        case conflict
        /// The next command uses a key that is the name of this table.
        case claimed(TableID)
        /// The first command without a reply, or the whole transaction, failed without effect: for example, it exceeds
        /// a limit, or the router must run it in another way.
        case failed(DatabaseError)
        /// The last command is a blocking one that found nothing. `retry` has the arguments with which to repeat it;
        /// empty if they are unchanged.
        case blocked(retry: [Bytes])
    }

    /// An inline hash that a command has left large enough to become a table.
    public struct LargeHash: Equatable, Sendable {
        public var key: Bytes
        /// Whether the command created the hash.
        public var isNew: Bool
    }

    /// The optional fields at the end of a result, each of which begins with its tag.
    private enum Field: UInt8 {
        case largeHashes = 1
        case shardingObstacles = 30
    }

    public var ending = Ending.finished
    /// The replies in RESP, one for each command that was run.
    public var replies: [Bytes] = []
    /// The messages that scripts have published. The router sends them after the commit.
    public var messages: [Publication] = []
    /// The inline hashes that should become tables. Empty unless `Program.stopsAtSizeLimit` is set.
    public var largeHashes: [LargeHash] = []
    /// For each script that would have failed in a sharded database, the reason. Empty unless
    /// `Program.reportsShardingObstacles` is set.
    public var shardingObstacles: [ShardingObstacle] = []

    public init() {}

    public func encode() -> Bytes {
        var writer = ByteWriter(reserving: replies.reduce(16) { $0 + $1.count + 4 })
        switch ending {
        case .finished: writer.write(UInt8(0))
        case .conflict: writer.write(UInt8(1))
        case .claimed(let table):
            writer.write(UInt8(2))
            writer.write(table)
        case .failed(let error):
            writer.write(UInt8(3))
            writer.write(error)
        case .blocked(let retry):
            writer.write(UInt8(4))
            writer.write(list: retry) { $0.write($1) }
        }
        writer.write(list: replies) { $0.write($1) }
        writer.write(list: messages) { writer, message in
            writer.write(message.channel)
            writer.write(message.message)
            writer.write(message.isSharded)
        }
        if !largeHashes.isEmpty {
            writer.write(Field.largeHashes.rawValue)
            writer.write(list: largeHashes) { writer, hash in
                writer.write(hash.key)
                writer.write(hash.isNew)
            }
        }
        if !shardingObstacles.isEmpty {
            writer.write(Field.shardingObstacles.rawValue)
            writer.write(list: shardingObstacles) { $0.write($1.rawValue) }
        }
        return writer.take()
    }

    public init(_ bytes: UnsafeRawBufferPointer) throws(DatabaseError) {
        func strings(_ reader: inout ByteReader) throws(DatabaseError) -> [Bytes] {
            try reader.readList(elementBytesMin: 4) { (reader) throws(DatabaseError) in
                try reader.readBytes()
            }
        }
        let unknown = DatabaseError(.malformed, "protocol error: invalid result of a program")
        var reader = ByteReader(bytes)
        switch try reader.readUInt8() {
        case 0: ending = .finished
        case 1: ending = .conflict
        case 2: ending = .claimed(try reader.read())
        case 3: ending = .failed(try reader.readError() ?? unknown)
        case 4: ending = .blocked(retry: try strings(&reader))
        default: throw unknown
        }
        replies = try strings(&reader)
        messages = try reader.readList(elementBytesMin: 9) { (reader) throws(DatabaseError) in
            Publication(
                channel: try reader.readBytes(), message: try reader.readBytes(),
                isSharded: try reader.readBool())
        }
        while !reader.isAtEnd {
            switch try reader.readEnum(Field.self) {
            case .shardingObstacles:
                shardingObstacles = try reader.readList(elementBytesMin: 1) {
                    (reader) throws(DatabaseError) in try reader.readEnum()
                }
            case .largeHashes:
                largeHashes = try reader.readList(elementBytesMin: 5) {
                    (reader) throws(DatabaseError) in
                    LargeHash(key: try reader.readBytes(), isNew: try reader.readBool())
                }
            }
        }
    }
}
