import KVBase
import ShardCore

/// A node that a decommission is draining, with its earlier weight and its spare and held flags, which a rollback
/// restores.
public struct LeavingNode: Hashable, Sendable {
    public let id: NodeID
    let weight: UInt8
    let wasSpare: Bool
    let wasHeld: Bool

    init(_ node: NodeStatus) {
        (id, weight) = (node.record.id, node.weight)
        (wasSpare, wasHeld) = (node.record.isSpare, node.isHeld)
    }

    func encode(into writer: inout ByteWriter) {
        writer.write(id)
        writer.write(weight)
        writer.write(wasSpare)
        writer.write(wasHeld)
    }

    init(from reader: inout ByteReader) throws(DatabaseError) {
        id = try reader.read()
        weight = try reader.readUInt8()
        wasSpare = try reader.readBool()
        wasHeld = try reader.readBool()
    }
}
