// Incremental and full updates of the cluster map, divided into pieces that fit frames.

import KVBase
import QuorumCore

/// The changes of the cluster map from one revision to a later one, or the whole map.
public struct MapUpdate: Hashable, Sendable {
    /// Whether this is the whole map, which replaces everything known before.
    public var isFull: Bool
    /// The revision that the changes apply to. A subscriber at another revision asks for the whole
    /// map.
    public var from: Revision
    public var to: Revision
    /// The position of this message, from 0, within an update that is split because it exceeds a frame. The messages
    /// take effect together, when the last one arrives.
    public var piece: UInt32
    public var isLast: Bool
    public var changes: [MapChange]

    public init(
        isFull: Bool, from: Revision, to: Revision, piece: UInt32 = 0, isLast: Bool = true,
        changes: [MapChange]
    ) {
        self.isFull = isFull
        self.from = from
        self.to = to
        self.piece = piece
        self.isLast = isLast
        self.changes = changes
    }

    /// The most messages into which an incremental update may be split. A subscriber must buffer them all.
    static let stepPiecesMax: UInt32 = 64

    /// Splits the update into numbered messages that each have about `bytesMax` bytes of changes at most, so that they
    /// fit frames.
    public func pieces(bytesMax: Int = Limits.pieceBytesMax) -> [MapUpdate] {
        var pieces: [MapUpdate] = []
        var divider = MapPieces(isFull: isFull, from: from, to: to, bytesMax: bytesMax)
        for change in changes { divider.add(change) { pieces.append($0) } }
        if pieces.isEmpty { return [self] }
        divider.end { pieces.append($0) }
        return pieces
    }

    public func encode(into writer: inout ByteWriter) {
        writer.write(isFull)
        writer.write(from)
        writer.write(to)
        writer.write(piece)
        writer.write(isLast)
        writer.write(list: changes)
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        isFull = try reader.readBool()
        from = try reader.read()
        to = try reader.read()
        piece = try reader.readUInt32()
        isLast = try reader.readBool()
        changes = try reader.readList(elementBytesMin: 5)
    }
}

/// The part of the map that a subscriber wants.
public enum MapScope: UInt8, Sendable {
    case whole = 0
    /// Only tables, groups, leaders and nodes. Nodes use this, because they learn their shards from their groups' logs.
    case withoutShards = 1

    public func includes(_ change: MapChange) -> Bool {
        switch change {
        case .shard, .shardRemoved, .owners: self == .whole
        default: true
        }
    }
}

extension MapUpdate {
    /// Returns the update without the changes outside `scope`. Even an empty result advances the subscriber's revision.
    public func limited(to scope: MapScope) -> MapUpdate {
        guard scope != .whole else { return self }
        var limited = self
        limited.changes.removeAll { !scope.includes($0) }
        return limited
    }
}

/// Divides an update into frame-sized pieces as its changes are added, so that a whole map is never
/// in memory at once.
public struct MapPieces {
    private var piece: MapUpdate
    private var bytes = 0
    private let bytesMax: Int

    /// Starts dividing an update to revision `to` into messages. By default the update is a whole map.
    public init(
        isFull: Bool = true, from: Revision = .none, to: Revision,
        bytesMax: Int = Limits.pieceBytesMax
    ) {
        piece = MapUpdate(isFull: isFull, from: from, to: to, isLast: false, changes: [])
        self.bytesMax = bytesMax
    }

    /// Adds a change to the message being built. If the change does not fit, first passes that message to `emit` and
    /// starts the next.
    public mutating func add(_ change: MapChange, _ emit: (MapUpdate) -> Void) {
        let size = change.encodedBytesMax
        if bytes > 0, bytes + size > bytesMax {
            emit(piece)
            piece.piece += 1
            piece.changes.removeAll(keepingCapacity: true)
            bytes = 0
        }
        bytes += size
        piece.changes.append(change)
    }

    /// Marks the message being built as the update's last, and passes it to `emit`.
    public consuming func end(_ emit: (MapUpdate) -> Void) {
        piece.isLast = true
        emit(piece)
    }
}

extension MapChange {
    /// An upper bound on the bytes that `encode` writes.
    var encodedBytesMax: Int {
        switch self {
        case .table(let table): (table.colocation == nil ? 64 : 256) + table.name.utf8.count
        case .shard(let shard): 48 + shard.range.start.count + (shard.range.end?.count ?? 0)
        case .group(let group): 64 + 9 * group.placements.count
        case .node(let node):
            64 + node.name.utf8.count + node.rpcAddress.utf8.count + node.adminAddress.utf8.count
                + node.zone.utf8.count
        case .owners(_, let placement):
            32 + 4 * (placement.sets.joined().count + placement.hintReplicas.count)
        case .tableRemoved, .shardRemoved, .groupRemoved, .nodeRemoved, .leader: 32
        }
    }
}
