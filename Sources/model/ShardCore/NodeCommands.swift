// What controllers tell nodes to do. Every command is idempotent and carries the controller's term;
// a node refuses terms older than the newest it saw.

import KVBase
import QuorumCore

public struct NodeCommand: Hashable, Sendable {
    public enum Action: Hashable, Sendable {
        /// Create the given replica of a new group. All the group's voters start from the same empty state.
        case createReplica(Group, ReplicaID)
        /// Stand for election in `term` (see `Event.nominate` of the replication core).
        case nominate(GroupID, ReplicaID, Term)
        case transferLeadership(GroupID, to: ReplicaID)
        /// Create an empty shard in a group, through the group's log. `dropShard` likewise removes a shard with its
        /// data.
        case createShard(Shard, Partitioning)
        case dropShard(Shard)
        /// Host an empty replica that knows no members yet. The group's leader will add it as a
        /// learner and send it the data.
        case createLearner(Group, Placement)
        /// To the group's leader: add or remove a learner, which receives the log but does not
        /// vote.
        case addLearner(GroupID, Placement)
        case removeLearner(GroupID, ReplicaID)
        /// To the group's leader: make these the voters, by joint consensus.
        case replaceVoters(GroupID, [Placement])
        /// Delete a replica with its data and never create it again. `reason` is for the node's log.
        case removeReplica(GroupID, ReplicaID, reason: String)
        /// Split, move or restore a shard, through the log of this group.
        case shard(GroupID, ShardCommand)
        /// To the leader of a group that is copying this shard's records: pause the copy for `holdTime`. This is
        /// neither durable nor replicated, so the controller repeats it.
        case holdCopy(GroupID, ShardID)
        /// To a replica of a group that permanently lost its majority: continue with only these voters, in a term above
        /// the given one (unsafe quorum recovery). Format version 2.
        case reform(GroupID, ReplicaID, Term, voters: [Placement])
        /// To a replica that was left out of a quorum recovery: keep all data, but stay inactive.
        /// Not durable, so the controller repeats it. Format version 2.
        case setAside(GroupID, ReplicaID, reason: String)
        /// To the group's leader: apply this encoded `ClientOperation` on one record. Format
        /// version 2.
        case write(Bytes)
        /// To the group's leader: log an empty batch as a backup watermark, and respond when it is committed. Once that
        /// log entry is uploaded, the group's backup is complete up to the time of this command. Format version 4.
        case mark(GroupID)
        /// To the node that uploads the group's changes: copy the records of this key range to the data backup again,
        /// because the backup can no longer restore them up to the present. Not durable. Format version 4.
        case renewPages(GroupID, TableID, KeyRange)
        /// To each replica in a quorum shard's current or former placement: store this placement, or delete the shard
        /// if the placement no longer lists the replica. `isFirst` means that the replica was created with the table,
        /// and so lacks no data. Format version 5.
        case hold(Shard, Partitioning, ReplicaID, QuorumPlacement, QuorumPolicy, isFirst: Bool)
        /// To one owner of a quorum shard being restored: keep reading these records from the backup and sending them
        /// to the shard's owners for `holdTime`. Every replica in `awaited` must get each record. Not durable. Format
        /// version 5.
        case restoreQuorumShard(ShardID, ReplicaID, from: ArchivedRecords, awaited: [ReplicaID])
        /// To the group's leader: respond with the group's current shards. Format version 5.
        case listShards(GroupID)
        /// To the group's leader: pause the snapshot transfer to this member for `holdTime`. Not
        /// durable, so the controller repeats it. Format version 6.
        case pauseSnapshot(GroupID, ReplicaID)
        /// To a new replica: the nodes from which it should pull its group's snapshot. Not durable,
        /// so the controller repeats it. Format version 6.
        case snapshotSources(GroupID, ReplicaID, sources: [NodeID])
        /// To the node that restores a shard: read the records from this backup. Not durable, so the controller repeats
        /// it. The `CommandOutcome` carries the current error in reading the backup, if any; `storageFailed` means that
        /// the error is permanent. Format version 6.
        case readFrom(ShardID, RestoreSource)
        /// Check that this node can read an object of the backup. Format version 6.
        case probeSource(RestoreSource, object: String)
        /// To the group's leader: respond with `refused` if it would refuse to split this shard. Changes nothing.
        case checkSplit(GroupID, ShardID)
        /// To each node of both groups, before a shard changes groups without a copy: check that the node's replica of
        /// `to` can take the records from its replica of `from`, or has taken them. If the fence at this epoch is not
        /// applied within `handoverCheckTime`, the node responds with `unavailable`. A response of `refused` is final.
        /// Changes nothing. Format version 7.
        case checkHandover(ShardID, Epoch, from: GroupID, to: GroupID)
    }

    /// How long one `holdCopy`, `pauseSnapshot` or `restoreQuorumShard` stays in effect.
    public static let holdTime = Nanoseconds.seconds(3)
    public static let handoverCheckTime = Nanoseconds.milliseconds(500)

    /// Identifies the command in its `CommandOutcome`. Unique per controller term.
    public var id: UInt64
    public var action: Action

    public init(id: UInt64, action: Action) {
        self.id = id
        self.action = action
    }
}

/// A controller's response to a heartbeat, also sent between heartbeats when there is work.
public struct NodeCommands: Hashable, Sendable {
    public var controllerTerm: Term
    /// The sequence number of the newest heartbeat received from the node.
    public var sequence: UInt64
    public var commands: [NodeCommand]
    /// The groups whose changes the node must upload to the data backup, in order of group id. Nil means that the node
    /// keeps its current assignments.
    public var assignments: [UploadAssignment]?
    /// The time between uploads to the data backup, sent only with `assignments`. Nil means one
    /// second.
    public var uploadInterval: Nanoseconds?

    public init(
        controllerTerm: Term, sequence: UInt64, commands: [NodeCommand],
        assignments: [UploadAssignment]? = nil, uploadInterval: Nanoseconds? = nil
    ) {
        self.controllerTerm = controllerTerm
        self.sequence = sequence
        self.commands = commands
        self.assignments = assignments
        self.uploadInterval = uploadInterval
    }

    /// Divides the commands into as many messages as needed for each to fit a frame.
    public func pieces(bytesMax: Int = Limits.pieceBytesMax) -> [NodeCommands] {
        var pieces = [
            NodeCommands(
                controllerTerm: controllerTerm, sequence: sequence, commands: [],
                assignments: assignments,
                uploadInterval: uploadInterval)
        ]
        var bytes = (assignments?.count ?? 0) * UploadAssignment.encodedBytes
        for command in commands {
            let size = command.encodedBytesMax
            if bytes > 0, bytes + size > bytesMax {
                pieces.append(
                    NodeCommands(controllerTerm: controllerTerm, sequence: sequence, commands: []))
                bytes = 0
            }
            pieces[pieces.count - 1].commands.append(command)
            bytes += size
        }
        return pieces
    }

    public func encode(into writer: inout ByteWriter) {
        writer.write(controllerTerm)
        writer.write(sequence)
        writer.write(list: commands) { writer, command in
            writer.write(command.id)
            switch command.action {
            case .createReplica(let group, let replica):
                writer.write(UInt8(1))
                group.encode(into: &writer)
                writer.write(replica)
            case .nominate(let group, let replica, let term):
                writer.write(UInt8(2))
                writer.write(group)
                writer.write(replica)
                writer.write(term)
            case .transferLeadership(let group, let replica):
                writer.write(UInt8(3))
                writer.write(group)
                writer.write(replica)
            case .createShard(let shard, let partitioning):
                writer.write(UInt8(4))
                shard.encode(into: &writer)
                partitioning.encode(into: &writer)
            case .dropShard(let shard):
                writer.write(UInt8(5))
                shard.encode(into: &writer)
            case .createLearner(let group, let placement):
                writer.write(UInt8(6))
                group.encode(into: &writer)
                placement.encode(into: &writer)
            case .addLearner(let group, let placement):
                writer.write(UInt8(7))
                writer.write(group)
                placement.encode(into: &writer)
            case .removeLearner(let group, let replica):
                writer.write(UInt8(8))
                writer.write(group)
                writer.write(replica)
            case .replaceVoters(let group, let voters):
                writer.write(UInt8(9))
                writer.write(group)
                writer.write(list: voters)
            case .removeReplica(let group, let replica, let reason):
                writer.write(UInt8(10))
                writer.write(group)
                writer.write(replica)
                writer.write(reason)
            case .shard(let group, let command):
                writer.write(UInt8(16))
                writer.write(group)
                command.encode(into: &writer)
            case .holdCopy(let group, let shard):
                writer.write(UInt8(17))
                writer.write(group)
                writer.write(shard)
            case .reform(let group, let replica, let term, let voters):
                writer.write(UInt8(18))
                writer.write(group)
                writer.write(replica)
                writer.write(term)
                writer.write(list: voters)
            case .setAside(let group, let replica, let reason):
                writer.write(UInt8(19))
                writer.write(group)
                writer.write(replica)
                writer.write(reason)
            case .write(let operation):
                writer.write(UInt8(20))
                writer.write(operation)
            case .mark(let group):
                writer.write(UInt8(21))
                writer.write(group)
            case .renewPages(let group, let table, let range):
                writer.write(UInt8(22))
                writer.write(group)
                writer.write(table)
                writer.write(range)
            case .hold(
                let shard, let partitioning, let replica, let placement, let policy, let isFirst):
                writer.write(UInt8(23))
                shard.encode(into: &writer)
                partitioning.encode(into: &writer)
                writer.write(replica)
                placement.encode(into: &writer)
                policy.encode(into: &writer)
                writer.write(isFirst)
            case .restoreQuorumShard(let shard, let replica, let records, let awaited):
                writer.write(UInt8(24))
                writer.write(shard)
                writer.write(replica)
                records.encode(into: &writer)
                writer.write(list: awaited)
            case .checkSplit(let group, let shard):
                writer.write(UInt8(40))
                writer.write(group)
                writer.write(shard)
            case .checkHandover(let shard, let epoch, let source, let target):
                writer.write(UInt8(41))
                writer.write(shard)
                writer.write(epoch)
                writer.write(source)
                writer.write(target)
            case .listShards(let group):
                writer.write(UInt8(25))
                writer.write(group)
            case .pauseSnapshot(let group, let replica):
                writer.write(UInt8(26))
                writer.write(group)
                writer.write(replica)
            case .readFrom(let shard, let source):
                writer.write(UInt8(28))
                writer.write(shard)
                source.encode(into: &writer)
            case .probeSource(let source, let object):
                writer.write(UInt8(29))
                source.encode(into: &writer)
                writer.write(object)
            case .snapshotSources(let group, let replica, let sources):
                writer.write(UInt8(27))
                writer.write(group)
                writer.write(replica)
                writer.write(list: sources)
            }
        }
        guard let assignments else { return }
        writer.write(list: assignments)
        if let uploadInterval { writer.write(uploadInterval.count) }
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        controllerTerm = try reader.read()
        sequence = try reader.readUInt64()
        commands = try reader.readList(elementBytesMin: 13) { (reader) throws(DatabaseError) in
            let id = try reader.readUInt64()
            let action: NodeCommand.Action
            switch try reader.readUInt8() {
            case 1: action = .createReplica(try Group(from: &reader), try reader.read())
            case 2: action = .nominate(try reader.read(), try reader.read(), try reader.read())
            case 3: action = .transferLeadership(try reader.read(), to: try reader.read())
            case 4:
                action = .createShard(try Shard(from: &reader), try Partitioning(from: &reader))
            case 5: action = .dropShard(try Shard(from: &reader))
            case 6:
                action = .createLearner(try Group(from: &reader), try Placement(from: &reader))
            case 7: action = .addLearner(try reader.read(), try Placement(from: &reader))
            case 8: action = .removeLearner(try reader.read(), try reader.read())
            case 9:
                let group: GroupID = try reader.read()
                action = .replaceVoters(
                    group,
                    try reader.readList(of: Placement.self, elementBytesMin: 9))
            case 10:
                action = .removeReplica(
                    try reader.read(), try reader.read(), reason: try reader.readString())
            case 16: action = .shard(try reader.read(), try ShardCommand(from: &reader))
            case 17: action = .holdCopy(try reader.read(), try reader.read())
            case 18:
                action = .reform(
                    try reader.read(), try reader.read(), try reader.read(),
                    voters: try reader.readList(of: Placement.self, elementBytesMin: 9))
            case 19:
                action = .setAside(
                    try reader.read(), try reader.read(), reason: try reader.readString())
            case 20: action = .write(try reader.readBytes())
            case 21: action = .mark(try reader.read())
            case 22:
                action = .renewPages(
                    try reader.read(), try reader.read(), try reader.readKeyRange())
            case 23:
                action = .hold(
                    try Shard(from: &reader), try Partitioning(from: &reader), try reader.read(),
                    try QuorumPlacement(from: &reader),
                    try QuorumPolicy(from: &reader), isFirst: try reader.readBool())
            case 24:
                action = .restoreQuorumShard(
                    try reader.read(), try reader.read(), from: try ArchivedRecords(from: &reader),
                    awaited: try reader.readList(elementBytesMin: 4))
            case 40: action = .checkSplit(try reader.read(), try reader.read())
            case 41:
                action = .checkHandover(
                    try reader.read(), try reader.read(), from: try reader.read(),
                    to: try reader.read())
            case 25: action = .listShards(try reader.read())
            case 26: action = .pauseSnapshot(try reader.read(), try reader.read())
            case 27:
                action = .snapshotSources(
                    try reader.read(), try reader.read(),
                    sources: try reader.readList(elementBytesMin: 4))
            case 28: action = .readFrom(try reader.read(), try RestoreSource(from: &reader))
            case 29:
                action = .probeSource(
                    try RestoreSource(from: &reader), object: try reader.readString())
            case let kind:
                throw DatabaseError(.malformed, "protocol error: unknown node command type \(kind)")
            }
            return NodeCommand(id: id, action: action)
        }
        guard !reader.isAtEnd else { return }
        assignments = try reader.readList(elementBytesMin: UploadAssignment.encodedBytes)
        if !reader.isAtEnd { uploadInterval = Nanoseconds(try reader.readUInt64()) }
    }
}

/// A node's result for the `NodeCommand` with the same `id`. After the error `.notLeader`, the command must be sent to
/// the group's current leader.
public struct CommandOutcome: Hashable, Sendable, ByteCodable {
    public var id: UInt64
    public var controllerTerm: Term
    /// Why the command failed, or nil if it succeeded.
    public var error: DatabaseError?
    /// For a `fence` command, the highest sequencer that the group issued for the shard. The new owner issues only
    /// higher sequencers.
    public var floor: Sequencer
    /// The group's shards, if the command asked for them. They may fill a frame, so such an outcome
    /// is sent in a frame of its own.
    public var shards: [ShardInventory]?

    public init(
        id: UInt64, controllerTerm: Term, error: DatabaseError?, floor: Sequencer = .zero,
        shards: [ShardInventory]? = nil
    ) {
        self.shards = shards
        self.floor = floor
        self.id = id
        self.controllerTerm = controllerTerm
        self.error = error
    }

    public func encode(into writer: inout ByteWriter) {
        writer.write(id)
        writer.write(controllerTerm)
        writer.write(error)
        writer.write(floor)
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        id = try reader.readUInt64()
        controllerTerm = try reader.read()
        error = try reader.readError()
        floor = try reader.readSequencer()
    }

    /// Encodes `outcomes` as the body of a frame. Precondition: only the last one has `shards`.
    public static func encode(_ outcomes: [CommandOutcome], into writer: inout ByteWriter) {
        writer.write(list: outcomes)
        guard let shards = outcomes.last?.shards else { return }
        writer.write(list: shards)
    }

    public static func list(from reader: inout ByteReader) throws(DatabaseError) -> [CommandOutcome]
    {
        var outcomes = try reader.readList(of: CommandOutcome.self, elementBytesMin: 17)
        guard !reader.isAtEnd, !outcomes.isEmpty else { return outcomes }
        outcomes[outcomes.count - 1].shards = try reader.readList(
            of: ShardInventory.self, elementBytesMin: 20)
        return outcomes
    }
}

extension NodeCommand {
    /// An upper bound on the command's encoded size.
    var encodedBytesMax: Int {
        func bytes(_ range: KeyRange) -> Int { range.start.count + (range.end?.count ?? 0) }
        func bytes(_ placements: Int) -> Int { 64 + 9 * placements }
        return switch action {
        case .createShard(let shard, _), .dropShard(let shard): 64 + bytes(shard.range)
        case .shard(_, .activate(let shard, _, _, _)), .shard(_, .adopt(let shard, _, _)),
            .shard(_, .takeOver(let shard, _, _, _)):
            96 + bytes(shard.range)
        case .shard(_, .restore(let shard, _, let records)):
            128 + bytes(shard.range) + bytes(records.keys)
        case .shard(_, .split(_, _, let key, _)): 64 + key.count
        case .shard(_, .advance(_, _, let from, let to)): 64 + from.count + (to?.count ?? 0)
        case .createReplica(let group, _), .createLearner(let group, _):
            bytes(group.placements.count)
        case .replaceVoters(_, let voters), .reform(_, _, _, let voters): bytes(voters.count)
        case .renewPages(_, _, let range): 64 + bytes(range)
        case .hold(let shard, _, _, let placement, _, _):
            128 + bytes(shard.range)
                + 4 * (placement.sets.joined().count + placement.hintReplicas.count)
        case .restoreQuorumShard(_, _, let records, let awaited):
            128 + bytes(records.keys) + 4 * awaited.count
        case .snapshotSources(_, _, let sources): 64 + 4 * sources.count
        case .readFrom(_, let source): 64 + source.encodedBytes
        case .probeSource(let source, let object): 64 + source.encodedBytes + object.utf8.count
        case .write(let operation): 64 + operation.count
        case .removeReplica(_, _, let reason), .setAside(_, _, let reason): 64 + reason.utf8.count
        case .nominate, .transferLeadership, .addLearner, .removeLearner, .shard, .holdCopy, .mark,
            .listShards, .pauseSnapshot, .checkSplit, .checkHandover:
            64
        }
    }
}
