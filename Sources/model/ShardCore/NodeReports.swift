// What nodes tell the controllers: registration, heartbeats, outcomes.

import KVBase

/// The message with which a node introduces itself on every connection to a controller.
public struct NodeRegistration: Hashable, Sendable {
    /// The node id from the identity file of the data directories; `.none` for a new or wiped node.
    public var node: NodeID
    /// The cluster id from the identity file, or 0 for a new node.
    public var cluster: UInt64
    /// A random id that changes with each start of the node's process.
    public var incarnation: UInt64
    public var name: String
    public var rpcAddress: String
    public var adminAddress: String
    public var zone: String
    /// Whether the node is configured as a spare. This is heeded only for a new node.
    public var isSpare: Bool
    public var diskPaths: [String]
    /// The node's software release. Like `formatVersions`, it comes from the connection's handshake and is not encoded
    /// here.
    public var version = ""
    public var formatVersions = FormatVersionRange.unstated
    /// Where the node connected from. It is not sent, but filled in by the receiving controller.
    public var origin: Origin?
    /// The newest metadata that the node has heard of. It comes from the node's `WitnessStatement`.
    public var seenMetadata = MetadataVersion.unknown

    /// The machine of a node, as a controller sees it on the node's connection.
    public struct Origin: Hashable, Sendable {
        /// Identifies the node's machine. Empty if it is the controller's own machine.
        public var machine: String
        /// The host at which others reach the machine. Nil for the controller's own machine while
        /// its address is unknown.
        public var host: String?

        public init(machine: String, host: String?) {
            self.machine = machine
            self.host = host
        }
    }

    public init(
        node: NodeID, cluster: UInt64, incarnation: UInt64, name: String, rpcAddress: String,
        adminAddress: String, zone: String, isSpare: Bool, diskPaths: [String]
    ) {
        self.node = node
        self.cluster = cluster
        self.incarnation = incarnation
        self.name = name
        self.rpcAddress = rpcAddress
        self.adminAddress = adminAddress
        self.zone = zone
        self.isSpare = isSpare
        self.diskPaths = diskPaths
    }

    public func encode(into writer: inout ByteWriter) {
        writer.write(node)
        writer.write(cluster)
        writer.write(incarnation)
        writer.write(name)
        writer.write(rpcAddress)
        writer.write(adminAddress)
        writer.write(zone)
        writer.write(isSpare)
        writer.write(list: diskPaths) { writer, path in writer.write(path) }
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        node = try reader.read()
        cluster = try reader.readUInt64()
        incarnation = try reader.readUInt64()
        name = try reader.readString()
        rpcAddress = try reader.readString()
        adminAddress = try reader.readString()
        zone = try reader.readString()
        isSpare = try reader.readBool()
        diskPaths = try reader.readList(elementBytesMin: 4) { (reader) throws(DatabaseError) in
            try reader.readString()
        }
    }
}

/// The controller's response to a registration: the identity that the node must store.
public struct NodeAdmission: Hashable, Sendable {
    public var node: NodeID
    public var cluster: UInt64
    public var controllerTerm: Term

    public init(node: NodeID, cluster: UInt64, controllerTerm: Term) {
        self.node = node
        self.cluster = cluster
        self.controllerTerm = controllerTerm
    }

    public func encode(into writer: inout ByteWriter) {
        writer.write(node)
        writer.write(cluster)
        writer.write(controllerTerm)
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        node = try reader.read()
        cluster = try reader.readUInt64()
        controllerTerm = try reader.read()
    }
}

/// The health and space of one data directory of a node.
public struct DiskReport: Hashable, Sendable {
    public enum State: UInt8, Sendable {
        case healthy = 1
        /// Latency probes of the disk exceed their threshold.
        case slow = 2
        /// A permanent error occurred. The state lasts until the node restarts.
        case failed = 3
        /// The disk is full, so clients may only delete.
        case full = 4
    }

    /// The cap on each size in a disk report, so that sums and percentages cannot overflow. Some file systems claim to
    /// be unlimited.
    public static let bytesMax: UInt64 = 1 << 55

    public var path: String
    public var state: State
    /// An id of the file system, equal for a node's directories that share one; 0 if it is unknown.
    public var fileSystem: UInt64
    /// The size of the file system.
    public var totalBytes: UInt64
    public var freeBytes: UInt64
    /// The size of this directory's engine and log.
    public var dataBytes: UInt64
    /// How long the newest latency probe of the log, an fsynced write, took or has been waiting. `engineDelay` is the
    /// same for a read through the engine.
    public var logDelay: Nanoseconds
    public var engineDelay: Nanoseconds

    public init(
        path: String, state: State, fileSystem: UInt64 = 0, totalBytes: UInt64, freeBytes: UInt64,
        dataBytes: UInt64, logDelay: Nanoseconds = .zero, engineDelay: Nanoseconds = .zero
    ) {
        self.path = path
        self.state = state
        self.fileSystem = fileSystem
        self.totalBytes = totalBytes
        self.freeBytes = freeBytes
        self.dataBytes = dataBytes
        self.logDelay = logDelay
        self.engineDelay = engineDelay
    }
}

/// One member of a group, as the group's leader sees it.
public struct MemberReport: Hashable, Sendable, ByteCodable {
    /// The member's role in the group. Raw values are on the wire.
    public enum Role: UInt8, Sendable {
        case voter = 1
        /// A voter of only the old configuration during a joint-consensus change.
        case outgoing = 2
        case learner = 3
    }

    public var replica: ReplicaID
    public var role: Role
    /// The index up to which the member's log is known to match the leader's.
    public var match: LogIndex
    /// The bytes sent so far of a snapshot for this member; nil if none is being sent.
    public var snapshotBytes: UInt64?

    public init(replica: ReplicaID, role: Role, match: LogIndex, snapshotBytes: UInt64?) {
        self.replica = replica
        self.role = role
        self.match = match
        self.snapshotBytes = snapshotBytes
    }

    public func encode(into writer: inout ByteWriter) {
        writer.write(replica)
        writer.write(role.rawValue)
        writer.write(match)
        writer.write(snapshotBytes != nil)
        if let snapshotBytes { writer.write(snapshotBytes) }
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        replica = try reader.read()
        role = try reader.readEnum()
        match = try reader.read()
        snapshotBytes = try reader.readBool() ? try reader.readAmount() : nil
    }
}

/// One replica, as its node sees it.
public struct ReplicaReport: Hashable, Sendable {
    public enum Role: UInt8, Sendable {
        case follower = 1
        case candidate = 2
        case leader = 3
        case learner = 4
        /// The replica of a quorum group. Its terms and log indexes mean nothing to other replicas.
        case leaderless = 5
    }

    public enum State: UInt8, Sendable {
        case active = 1
        /// The replica is receiving a snapshot.
        case restoring = 2
        /// The replica has stopped, and `failure` says why.
        case failed = 3
    }

    public var group: GroupID
    public var replica: ReplicaID
    public var role: Role
    public var state: State
    public var term: Term
    /// The term and index of the replica's last log entry, which decide who may be nominated as
    /// leader.
    public var lastTerm: Term
    public var lastIndex: LogIndex
    public var commit: LogIndex
    public var applied: LogIndex
    /// The leader that the replica follows; `.none` if it knows none.
    public var leader: ReplicaID
    /// Whether the replica is a leader that has applied the first entry of its term, and so can
    /// serve requests.
    public var isServing: Bool
    /// A leader's newest committed membership. Empty for other roles.
    public var members: [MemberReport]
    /// The error message with which the replica stopped. Empty if it has not stopped, or if its disk failed.
    public var failure = ""
    /// Whether the replica has stopped because it holds committed entries that its group lacks. It is sent in place of
    /// the state `failed`, and only from format version 8 on.
    public var hasDiverged = false
    fileprivate static let divergedState: UInt8 = 4
    /// The needed and available disk space while the replica needs a snapshot that does not fit on its disk; otherwise
    /// nil.
    public var shortage: SpaceShortage?
    /// For a replica of a quorum group, the reports of the shards whose state changed since the last heartbeat. On a
    /// new connection, all its shards are reported.
    public var ranges: [RangeReport] = []

    public init(
        group: GroupID, replica: ReplicaID, role: Role, state: State, term: Term, lastTerm: Term,
        lastIndex: LogIndex, commit: LogIndex, applied: LogIndex, leader: ReplicaID,
        isServing: Bool, members: [MemberReport] = []
    ) {
        self.group = group
        self.replica = replica
        self.role = role
        self.state = state
        self.term = term
        self.lastTerm = lastTerm
        self.lastIndex = lastIndex
        self.commit = commit
        self.applied = applied
        self.leader = leader
        self.isServing = isServing
        self.members = members
    }
}

/// A shard of a quorum table, as one of its replicas sees it.
public struct RangeReport: Hashable, Sendable, ByteCodable {
    public var shard: ShardID
    /// The epoch of the placement that the replica has stored.
    public var epoch: Epoch
    /// Whether this replica has copied the shard's data to the joining owner, so that the owners may be switched.
    public var isFilled: Bool
    /// The number of hints that the replica holds, which are writes kept for unavailable owners.
    public var hintCount: UInt32
    /// The time of the oldest tombstone that cannot be purged yet, in Unix nanoseconds, or 0.
    public var oldestDelete: UInt64
    /// The replicas that are unreachable, or that anti-entropy has not compared since they became reachable again. Only
    /// the replica that runs the shard's anti-entropy reports them.
    public var unreachable: [ReplicaID]

    public init(
        shard: ShardID, epoch: Epoch, isFilled: Bool = false, kept: UInt32 = 0,
        oldestDelete: UInt64 = 0, silent: [ReplicaID] = []
    ) {
        self.shard = shard
        self.epoch = epoch
        self.isFilled = isFilled
        self.hintCount = kept
        self.oldestDelete = oldestDelete
        self.unreachable = silent
    }

    public func encode(into writer: inout ByteWriter) {
        writer.write(shard)
        writer.write(epoch)
        writer.write(isFilled)
        writer.write(hintCount)
        writer.write(oldestDelete)
        writer.write(list: unreachable)
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        shard = try reader.read()
        epoch = try reader.read()
        isFilled = try reader.readBool()
        hintCount = try reader.readUInt32()
        oldestDelete = try reader.readUInt64()
        unreachable = try reader.readList(elementBytesMin: 4)
    }
}

/// The size of one shard, counted by the node that leads its group.
public struct ShardReport: Hashable, Sendable {
    public var shard: ShardID
    public var epoch: Epoch
    /// The size of the keys, values and record headers, without the engine's overhead.
    public var bytes: UInt64
    public var records: UInt64
    /// A routed key that divides the shard's bytes in half. It lies inside the shard, above the shard's start key. Nil
    /// if there is no such key.
    public var middle: Bytes?
    /// The distribution of the bytes over the keys.
    public var spread: KeySpread

    public init(
        shard: ShardID, epoch: Epoch, bytes: UInt64, records: UInt64, middle: Bytes? = nil,
        spread: KeySpread = KeySpread()
    ) {
        self.shard = shard
        self.epoch = epoch
        self.bytes = bytes
        self.records = records
        self.middle = middle
        self.spread = spread
    }
}

/// A group whose newest sequencers have timestamps in the future. `time` is how far ahead they are.
public struct DatedAhead: Hashable, Sendable {
    public var group: GroupID
    public var time: Nanoseconds

    public init(group: GroupID, time: Nanoseconds) {
        self.group = group
        self.time = time
    }
}

/// What a node sends every `heartbeatInterval` to every controller.
public struct NodeHeartbeat: Hashable, Sendable {
    public var node: NodeID
    public var incarnation: UInt64
    public var sequence: UInt64
    public var mapRevision: Revision
    /// The longest iteration of the node's event loop since the last heartbeat.
    public var loopDelay: Nanoseconds
    public var disks: [DiskReport]
    public var replicas: [ReplicaReport]
    /// Whether `replicas` leaves out those that have slept since the last heartbeat, whose reports still hold. It is
    /// not encoded, since the kind of the frame tells it.
    public var omitsSleeping = false
    /// The shards whose figures changed since the last heartbeat, or all on a new connection.
    public var shards: [ShardReport]
    /// The load of the groups that the node leads, included about once a second.
    public var load: LoadReport?
    public var copies: [CopyReport]
    public var digests: [ShardDigest]
    /// Confirms that the node has written the marker of a new format version to all its disks. The value is the number
    /// of that upgrade finalization (`ControllerRole.FormatVersions`), or 0 if there is nothing to confirm.
    public var marked: UInt64
    /// The unresponsive followers of the groups led here.
    public var silentFollowers: [ReplicaID]?
    /// The few groups led by this node whose sequencers are furthest in the future. Sent only with
    /// `silentFollowers`.
    public var datedAhead: [DatedAhead] = []
    /// The node's data backup status. Nil if it has no backup destination, or its release has no data backup.
    public var backup: BackupReport?

    public init(
        node: NodeID, incarnation: UInt64, sequence: UInt64, mapRevision: Revision,
        loopDelay: Nanoseconds, disks: [DiskReport], replicas: [ReplicaReport],
        shards: [ShardReport], load: LoadReport? = nil, copies: [CopyReport] = [],
        digests: [ShardDigest] = [], marked: UInt64 = 0, silentFollowers: [ReplicaID]? = nil,
        datedAhead: [DatedAhead] = [], backup: BackupReport? = nil
    ) {
        self.node = node
        self.incarnation = incarnation
        self.sequence = sequence
        self.mapRevision = mapRevision
        self.loopDelay = loopDelay
        self.disks = disks
        self.replicas = replicas
        self.shards = shards
        self.load = load
        self.copies = copies
        self.digests = digests
        self.marked = marked
        self.silentFollowers = silentFollowers
        self.datedAhead = datedAhead
        self.backup = backup
    }

    public func encode(into writer: inout ByteWriter) {
        writer.write(node)
        writer.write(incarnation)
        writer.write(sequence)
        writer.write(mapRevision)
        writer.write(loopDelay.count)
        writer.write(list: disks) { writer, disk in
            writer.write(disk.path)
            // An older reader sees a full disk as slow, and so still moves leaders off it.
            writer.write((disk.state == .full ? .slow : disk.state).rawValue)
            writer.write(disk.fileSystem)
            writer.write(disk.totalBytes)
            writer.write(disk.freeBytes)
            writer.write(disk.dataBytes)
            writer.write(disk.logDelay.count)
            writer.write(disk.engineDelay.count)
        }
        writer.write(list: replicas) { writer, replica in
            writer.write(replica.group)
            writer.write(replica.replica)
            writer.write(replica.role.rawValue)
            writer.write(replica.hasDiverged ? ReplicaReport.divergedState : replica.state.rawValue)
            writer.write(replica.term)
            writer.write(replica.lastTerm)
            writer.write(replica.lastIndex)
            writer.write(replica.commit)
            writer.write(replica.applied)
            writer.write(replica.leader)
            writer.write(replica.isServing)
            writer.write(list: replica.members)
            guard replica.role == .leaderless else { return }
            writer.write(list: replica.ranges)
        }
        writer.write(list: shards) { writer, shard in
            writer.write(shard.shard)
            writer.write(shard.epoch)
            writer.write(shard.bytes)
            writer.write(shard.records)
            writer.write(shard.middle)
            shard.spread.encode(into: &writer)
        }
        writer.write(optional: load)
        writer.write(list: copies)
        writer.write(list: digests)
        // Release 0.1 ignores the following fields, and does not send them.
        if marked != 0 || silentFollowers != nil { writer.write(marked) }
        guard let silentFollowers else { return }
        writer.write(list: silentFollowers)
        writer.write(list: disks.indices.filter { disks[$0].state == .full }) { writer, position in
            writer.write(UInt32(position))
        }
        writer.write(list: replicas.filter { !$0.failure.isEmpty }) { writer, replica in
            writer.write(replica.group)
            writer.write(replica.failure)
        }
        let heat = load?.heat ?? []
        let shortages = replicas.compactMap { report in report.shortage.map { (report.group, $0) } }
        let inspected = digests.indices.filter { digests[$0].collections != nil }
        let hasCosts = load?.hasCosts == true || !inspected.isEmpty
        // Fields are positional: an empty backup report stands in for none if later fields follow.
        let backup = self.backup ?? (shortages.isEmpty && !hasCosts ? nil : BackupReport())
        guard !datedAhead.isEmpty || !heat.isEmpty || backup != nil else { return }
        writer.write(list: datedAhead) { writer, dated in
            writer.write(dated.group)
            writer.write(dated.time.count)
        }
        guard !heat.isEmpty || backup != nil else { return }
        writer.write(list: heat)
        guard let backup else { return }
        backup.encode(into: &writer)
        writer.write(list: digests) { writer, digest in writer.write(digest.floor) }
        writer.write(list: copies.filter { !$0.problem.isEmpty }) { writer, copy in
            writer.write(copy.shard)
            writer.write(copy.problem)
        }
        guard !shortages.isEmpty || hasCosts else { return }
        writer.write(self.backup != nil)
        writer.write(list: shortages) { writer, entry in
            writer.write(entry.0)
            entry.1.encode(into: &writer)
        }
        if hasCosts { load?.encodeCosts(into: &writer) }
        guard !inspected.isEmpty || load?.timings != nil else { return }
        writer.write(list: inspected) { writer, index in
            writer.write(UInt32(index))
            digests[index].collections?.encode(into: &writer)
        }
        guard let timings = load?.timings else { return }
        timings.encode(into: &writer)
        writer.write(UInt16(clamping: load?.vitals?.quotaUse ?? 0))
        writer.write(UInt16(clamping: load?.vitals?.cpuLimit ?? 1_000))
        writer.write(list: load?.blockedGroups ?? [])
        writer.write(list: load?.links ?? [])
        guard let vitals = load?.vitals, vitals.waiting > 0 || vitals.throttled > 0 else { return }
        writer.write(UInt16(clamping: vitals.waiting))
        writer.write(UInt16(clamping: vitals.throttled))
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        node = try reader.read()
        incarnation = try reader.readUInt64()
        sequence = try reader.readUInt64()
        mapRevision = try reader.read()
        loopDelay = Nanoseconds(try reader.readUInt64())
        disks = try reader.readList(elementBytesMin: 53) { (reader) throws(DatabaseError) in
            DiskReport(
                path: try reader.readString(), state: try reader.readEnum(),
                fileSystem: try reader.readUInt64(),
                totalBytes: try reader.readAmount(DiskReport.bytesMax),
                freeBytes: try reader.readAmount(DiskReport.bytesMax),
                dataBytes: try reader.readAmount(DiskReport.bytesMax),
                logDelay: Nanoseconds(try reader.readUInt64()),
                engineDelay: Nanoseconds(try reader.readUInt64()))
        }
        replicas = try reader.readList(elementBytesMin: 59) { (reader) throws(DatabaseError) in
            let (group, id): (GroupID, ReplicaID) = (try reader.read(), try reader.read())
            let role: ReplicaReport.Role = try reader.readEnum()
            let code = try reader.readUInt8()
            let hasDiverged = code == ReplicaReport.divergedState
            guard let state = hasDiverged ? .failed : ReplicaReport.State(rawValue: code) else {
                throw DatabaseError(.malformed, "protocol error: unknown replica state \(code)")
            }
            var replica = ReplicaReport(
                group: group, replica: id, role: role, state: state, term: try reader.readCount(),
                lastTerm: try reader.read(), lastIndex: try reader.readCount(),
                commit: try reader.read(), applied: try reader.read(), leader: try reader.read(),
                isServing: try reader.readBool(),
                members: try reader.readList(of: MemberReport.self, elementBytesMin: 14))
            replica.hasDiverged = hasDiverged
            guard replica.role == .leaderless else { return replica }
            replica.ranges = try reader.readList(elementBytesMin: 25)
            return replica
        }
        shards = try reader.readList(elementBytesMin: 29) { (reader) throws(DatabaseError) in
            ShardReport(
                shard: try reader.read(), epoch: try reader.read(),
                bytes: try reader.readAmount(), records: try reader.readAmount(),
                middle: try reader.readOptionalBytes(), spread: try KeySpread(from: &reader))
        }
        load = try reader.readOptional(LoadReport.self)
        copies = try reader.readList(elementBytesMin: 26)
        digests = try reader.readList(elementBytesMin: 40)
        marked = reader.isAtEnd ? 0 : try reader.readUInt64()
        guard !reader.isAtEnd else { return }
        silentFollowers = try reader.readList(elementBytesMin: 4)
        guard !reader.isAtEnd else { return }
        let full = try reader.readList(elementBytesMin: 4) { (reader) throws(DatabaseError) in
            Int(try reader.readUInt32())
        }
        for position in full where position < disks.count { disks[position].state = .full }
        let failures = try reader.readList(elementBytesMin: 8) { (reader) throws(DatabaseError) in
            (group: try reader.read(GroupID.self), text: try reader.readString())
        }
        for failure in failures {
            guard let position = replicas.firstIndex(where: { $0.group == failure.group }) else {
                continue
            }
            replicas[position].failure = failure.text
        }
        guard !reader.isAtEnd else { return }
        datedAhead = try reader.readList(elementBytesMin: 12) { (reader) throws(DatabaseError) in
            DatedAhead(group: try reader.read(), time: Nanoseconds(try reader.readUInt64()))
        }
        guard !reader.isAtEnd else { return }
        let heat = try reader.readList(of: ShardHeat.self, elementBytesMin: ShardHeat.byteCount)
        load?.heat = heat
        guard !reader.isAtEnd else { return }
        backup = try BackupReport(from: &reader)
        let floors = try reader.readList(of: Sequencer.self, elementBytesMin: Sequencer.byteCount)
        for (position, floor) in zip(digests.indices, floors) { digests[position].floor = floor }
        let problems = try reader.readList(elementBytesMin: 8) { (reader) throws(DatabaseError) in
            (shard: try reader.read(ShardID.self), text: try reader.readString())
        }
        for problem in problems {
            guard let position = copies.firstIndex(where: { $0.shard == problem.shard }) else {
                continue
            }
            copies[position].problem = problem.text
        }
        guard !reader.isAtEnd else { return }
        if try !reader.readBool() { backup = nil }
        let shortages = try reader.readList(elementBytesMin: 20) { (reader) throws(DatabaseError) in
            (group: try reader.read(GroupID.self), shortage: try SpaceShortage(from: &reader))
        }
        for (group, shortage) in shortages {
            guard let position = replicas.firstIndex(where: { $0.group == group }) else { continue }
            replicas[position].shortage = shortage
        }
        guard !reader.isAtEnd else { return }
        try load?.readCosts(from: &reader)
        guard !reader.isAtEnd else { return }
        let inspected = try reader.readList(elementBytesMin: 24) { (reader) throws(DatabaseError) in
            (index: Int(try reader.readUInt32()), report: try CollectionReport(from: &reader))
        }
        for (index, report) in inspected where index < digests.count {
            digests[index].collections = report
        }
        guard !reader.isAtEnd else { return }
        let (timings, quotaUse) = (try LoadTimings(from: &reader), try reader.readUInt16())
        load?.timings = timings
        load?.vitals?.quotaUse = UInt32(min(quotaUse, 1_000))
        let cpuLimit = try reader.readUInt16()
        load?.vitals?.cpuLimit = UInt32(min(max(cpuLimit, 1), 1_000))
        let blocked = try reader.readList(of: GroupID.self, elementBytesMin: 4)
        load?.blockedGroups = blocked
        let links = try reader.readList(
            of: LinkMeasurement.self, elementBytesMin: LinkMeasurement.byteCount)
        load?.links = links
        guard !reader.isAtEnd else { return }
        let (waiting, throttled) = (try reader.readUInt16(), try reader.readUInt16())
        load?.vitals?.waiting = UInt32(min(waiting, 1_000))
        load?.vitals?.throttled = UInt32(min(throttled, 1_000))
    }
}

extension ByteReader {
    /// Reads a byte or record count, capped at `most` so that cluster-wide sums cannot overflow.
    mutating func readAmount(_ most: UInt64 = 1 << 44) throws(DatabaseError) -> UInt64 {
        min(try readUInt64(), most)
    }

    /// Reads a term or log index. Throws if it exceeds half of `UInt64.max`, so that incrementing it cannot overflow.
    fileprivate mutating func readCount<Count: IntegerIdentity>() throws(DatabaseError) -> Count
    where Count.RawValue == UInt64 {
        let count: Count = try read()
        guard count.rawValue <= UInt64.max / 2 else {
            throw DatabaseError(.malformed, "\(Count.self) \(count)")
        }
        return count
    }
}

extension DatabaseError {
    /// The error with which a node closes its connection when it shuts down cleanly. Part of the
    /// protocol: controllers compare against it, and count any other end of the connection as a
    /// failure of the node.
    public static let nodeShutdown = DatabaseError(.unavailable, "the node stops")
}
