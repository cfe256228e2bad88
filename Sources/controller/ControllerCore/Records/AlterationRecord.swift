// The stored state of an operation that changes the engine or the replica count of tables.

import KVBase
import ShardCore

public struct AlterationRecord: Hashable, Sendable {
    /// The group that receives the tables' shards from one former group. No two routes share a target, so shards that
    /// were together stay together, and a rollback knows where each shard came from.
    struct Route: Hashable, Sendable {
        var source: GroupID
        var target: GroupID
    }

    /// The tables, in order of ID.
    public let tables: [TableID]
    /// What the tables' records said when the operation began.
    let previous: GroupKind
    public let goal: GroupKind
    /// The routes that at least one shard has taken.
    var routes: [Route] = []
    /// The newest part whose outcome this record includes. The history of operations is too short to hold all parts.
    public internal(set) var lastPart = OperationID.none
    /// What the parts have moved. A rollback counts from 0 again.
    public internal(set) var movedShards: UInt32 = 0
    public internal(set) var movedBytes: UInt64 = 0
}

extension AlterationRecord {
    func encode(into writer: inout ByteWriter) {
        writer.write(list: tables) { writer, table in writer.write(table) }
        for kind in [previous, goal] {
            writer.write(kind.engine.rawValue)
            writer.write(UInt8(kind.replicas))
        }
        writer.write(list: routes) { writer, route in
            writer.write(route.source)
            writer.write(route.target)
        }
        writer.write(lastPart)
        writer.write(movedShards)
        writer.write(movedBytes)
    }

    init(from reader: inout ByteReader) throws(DatabaseError) {
        tables = try reader.readList(elementBytesMin: 4) { (reader) throws(DatabaseError) in
            try reader.read()
        }
        previous = GroupKind(engine: try reader.readEnum(), replicas: Int(try reader.readUInt8()))
        goal = GroupKind(engine: try reader.readEnum(), replicas: Int(try reader.readUInt8()))
        routes = try reader.readList(elementBytesMin: 8) { (reader) throws(DatabaseError) in
            Route(source: try reader.read(), target: try reader.read())
        }
        lastPart = try reader.read()
        movedShards = try reader.readUInt32()
        movedBytes = try reader.readUInt64()
    }
}
