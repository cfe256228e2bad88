import KVBase
import QuorumCore
import ShardCore

/// What a replica of a quorum table knows about one of its shards. It changes only by applying the replica's own log.
public struct HeldRange: Hashable, Sendable {
    public var shard: Shard
    public var placement: QuorumPlacement
    public var policy: QuorumPolicy
    public var core: QuorumReplica

    public init(
        shard: Shard, placement: QuorumPlacement, policy: QuorumPolicy, core: QuorumReplica
    ) {
        self.shard = shard
        self.placement = placement
        self.policy = policy
        self.core = core
    }

    /// Whether the replica still holds the shard. After it has left, this record stays so that no late command brings it back.
    public var isMember: Bool { placement.members.contains(core.id) }
    public var isHintReplica: Bool { placement.hintReplicas.contains(core.id) }

    public func encode(into writer: inout ByteWriter) {
        shard.encode(into: &writer)
        placement.encode(into: &writer)
        policy.encode(into: &writer)
        core.encode(into: &writer)
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        shard = try Shard(from: &reader)
        placement = try QuorumPlacement(from: &reader)
        policy = try QuorumPolicy(from: &reader)
        core = try QuorumReplica(from: &reader)
    }
}

/// An operation in the log of a quorum replica. It is decided when it is applied, so that each request sees the effects of
/// those before it.
public struct RangeStep: Hashable, Sendable {
    public enum Action: Hashable, Sendable {
        /// Stores the shard's placement and policy, or deletes the shard if the placement no longer lists this replica.
        /// This is the logged form of `NodeCommand.Action.hold`.
        case hold(Shard, Partitioning, QuorumPlacement, QuorumPolicy, isFirst: Bool)
        case request(QuorumRequest.Content)
    }

    static let code: UInt8 = 20

    public var shard: ShardID
    public var epoch: Epoch
    public var action: Action

    public init(shard: ShardID, epoch: Epoch, _ action: Action) {
        self.shard = shard
        self.epoch = epoch
        self.action = action
    }

    public func encode(for group: GroupID, into writer: inout ByteWriter) {
        var value = ByteWriter()
        switch action {
        case .hold(let shard, let partitioning, let placement, let policy, let isFirst):
            value.write(UInt8(0))
            shard.encode(into: &value)
            partitioning.encode(into: &value)
            placement.encode(into: &value)
            policy.encode(into: &value)
            value.write(isFirst)
        // Its codes begin with 1.
        case .request(let content): content.encode(into: &value)
        }
        value.bytes.withUnsafeBytes {
            writer.writeOperationEncoding(
                group: group, shard: shard, epoch: epoch, code: Self.code,
                key: UnsafeRawBufferPointer(start: nil, count: 0), value: $0)
        }
    }

    init(_ encoding: OperationEncoding) throws(DatabaseError) {
        shard = encoding.shard
        epoch = encoding.epoch
        var reader = ByteReader(encoding.value)
        guard encoding.value.first == 0 else {
            action = .request(try QuorumRequest.Content(from: &reader))
            return
        }
        _ = try reader.readUInt8()
        action = .hold(
            try Shard(from: &reader), try Partitioning(from: &reader),
            try QuorumPlacement(from: &reader), try QuorumPolicy(from: &reader),
            isFirst: try reader.readBool())
    }
}

// MARK: - Records

extension QuorumRecord {
    /// Calls `body` with the record in its engine format. With `CONFLICTS LAST` that is the format of any other table.
    /// Otherwise the whole encoded record is the value, under the newest of its sequencers.
    public func withStored<R>(
        _ body: (_ sequencer: Sequencer, _ flags: UInt8, _ value: UnsafeRawBufferPointer) -> R
    ) -> R {
        let flags = values.isEmpty ? StorageLayout.tombstoneFlag : 0
        guard conflicts == .keep else {
            return (values.first?.bytes ?? []).withUnsafeBytes { body(newest, flags, $0) }
        }
        var writer = ByteWriter()
        encode(into: &writer)
        return writer.bytes.withUnsafeBytes { body(newest, flags, $0) }
    }

    public init(_ stored: StoredRecord, _ conflicts: Conflicts) throws(DatabaseError) {
        guard conflicts == .keep else {
            self.init(
                stored.sequencer, value: stored.isTombstone ? nil : Bytes(stored.body.dropFirst()))
            return
        }
        var reader = ByteReader(UnsafeRawBufferPointer(rebasing: stored.body.dropFirst()))
        self = try QuorumRecord(from: &reader)
    }
}
