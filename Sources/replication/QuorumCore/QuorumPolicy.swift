import KVBase

/// How two concurrent writes of one key are resolved.
public enum Conflicts: UInt8, Sendable {
    /// The write with the higher sequencer wins.
    case last = 1
    /// Both values are kept, until a put says that it replaces them.
    case keep = 2
}

/// A table's replication factor and its write and read quorums.
public struct QuorumPolicy: Hashable, Sendable {
    public var copies: Int
    /// The write quorum: the copies that must be on disk before a write is acknowledged.
    public var writes: Int
    /// The read quorum: the owners that must respond to a read, or to a write's first phase.
    public var reads: Int
    public var conflicts: Conflicts
    /// Whether hint replicas count in place of owners that do not respond.
    public var isSloppy: Bool
    /// Whether the quorums need not overlap, so that reads may miss acknowledged writes.
    public var isWeak: Bool

    public init(
        copies: Int = 3, writes: Int = 2, reads: Int = 2, conflicts: Conflicts = .last,
        isSloppy: Bool = false, isWeak: Bool = false
    ) {
        self.copies = copies
        self.writes = writes
        self.reads = reads
        self.conflicts = conflicts
        self.isSloppy = isSloppy
        self.isWeak = isWeak
    }

    /// The number of replicas that must have a value before a read may return it, so that later
    /// reads find it too.
    public var visibilityQuorum: Int { isWeak ? 0 : copies - reads + 1 }

    /// Returns the policy with its replica count (n) and its read and write quorums (r, w) capped at `owners`, as
    /// needed after an operator has dropped lost owners. The cap preserves r + w > n.
    public func among(_ owners: Int) -> QuorumPolicy {
        var policy = self
        policy.copies = min(copies, owners)
        policy.writes = min(writes, owners)
        policy.reads = min(reads, owners)
        return policy
    }

    /// Throws unless both quorums are from 1 to `copies`. Unless `isWeak`, also throws if a read quorum need not
    /// overlap a write quorum, or is not a majority.
    public func check() throws(DatabaseError) {
        guard copies >= 1, 1...copies ~= writes, 1...copies ~= reads else {
            throw DatabaseError(
                .invalidRequest, "WRITE and READ must be from 1 to REPLICAS (\(copies))")
        }
        guard !isWeak else { return }
        guard reads + writes > copies else {
            throw DatabaseError(
                .invalidRequest,
                "WRITE \(writes) and READ \(reads) of \(copies) replicas may not overlap: their"
                    + " sum must be more than \(copies), or the table must be created as WEAK")
        }
        guard 2 * reads > copies else {
            throw DatabaseError(
                .invalidRequest,
                "READ \(reads) of \(copies) replicas cannot tell a partial write from a"
                    + " completed one: it must be more than half, or the table must be created as"
                    + " WEAK")
        }
    }
}

extension QuorumPolicy {
    public func encode(into writer: inout ByteWriter) {
        for count in [copies, writes, reads] { writer.write(UInt8(count)) }
        writer.write(conflicts.rawValue)
        writer.write(isSloppy)
        writer.write(isWeak)
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        copies = Int(try reader.readUInt8())
        writes = Int(try reader.readUInt8())
        reads = Int(try reader.readUInt8())
        conflicts = try reader.readEnum()
        isSloppy = try reader.readBool()
        isWeak = try reader.readBool()
        try check()
    }
}

/// The replicas of a quorum shard. Each change raises the epoch, and replicas serve only requests with their own epoch.
///
/// An owner is replaced in three steps: `filling` adds the new one, `switched` lets it serve reads, and `finished`
/// drops the old one.
public struct QuorumPlacement: Hashable, Sendable {
    public private(set) var epoch: Epoch
    /// The owners that serve reads, nearest first. They always form one of `sets`.
    public var readers: [ReplicaID]
    /// The sets of owners: one, or the old and the new one while an owner is replaced. A write
    /// needs a quorum in each.
    public private(set) var sets: [[ReplicaID]]
    /// The replicas that store hints for unavailable owners; at most two.
    public private(set) var hintReplicas: [ReplicaID]

    public init(epoch: Epoch, owners: [ReplicaID], hintReplicas: [ReplicaID]) {
        self.epoch = epoch
        readers = owners
        sets = [owners]
        self.hintReplicas = hintReplicas
    }

    /// All replicas that accept writes, without duplicates.
    public var owners: [ReplicaID] {
        sets[0] + sets.dropFirst().joined().filter { !sets[0].contains($0) }
    }

    /// All replicas that hold data of the range.
    public var members: [ReplicaID] { owners + hintReplicas }

    public var isSettled: Bool { sets.count == 1 }

    /// The new owner that is receiving a copy of the data and does not count for reads yet; nil if there is none.
    public var joiningOwner: ReplicaID? {
        guard sets.count == 2 else { return nil }
        return sets[1].first { !sets[0].contains($0) && !readers.contains($0) }
    }

    /// Adds the owner `new`, which gets every write from now on and receives a copy of the data. It
    /// replaces `old` if that is an owner. Preconditions: no other change is in progress, and `new`
    /// is not an owner.
    public func filling(_ new: ReplicaID, for old: ReplicaID) -> QuorumPlacement {
        precondition(isSettled && !sets[0].contains(new))
        var next = following()
        next.sets.append(sets[0].filter { $0 != old } + [new])
        return next
    }

    /// Returns the next placement, in which the joining owner serves reads. Call it once that owner has all records
    /// that a read quorum had. Precondition: there is a joining owner.
    public func switched() -> QuorumPlacement {
        precondition(joiningOwner != nil)
        var next = following()
        next.readers = sets[1]
        return next
    }

    /// Drops the former set of owners. Preconditions: the placement was `switched`, and `mayFinish`
    /// is true.
    public func finished() -> QuorumPlacement {
        precondition(!isSettled && joiningOwner == nil)
        var next = following()
        next.sets.removeFirst()
        next.readers = next.sets[0]
        return next
    }

    /// Returns the next placement, without the joining owner, which has not served reads yet. Precondition: there is a
    /// joining owner.
    public func withdrawn() -> QuorumPlacement {
        precondition(joiningOwner != nil)
        var next = following()
        next.sets.removeLast()
        return next
    }

    /// Drops permanently lost owners on an operator's request, losing data that only they held. A
    /// copy to a new owner continues. Precondition: another owner remains.
    public func without(_ lost: [ReplicaID]) -> QuorumPlacement {
        var next = following()
        // Once switched, the old and the new owner may each have a write that no other one has: both are asked.
        next.sets = isSettled || joiningOwner != nil ? sets : [owners]
        next.sets = next.sets.map { set in set.filter { !lost.contains($0) } }
        next.readers = next.sets[0]
        precondition(!next.readers.isEmpty)
        return next
    }

    /// Sets the hint replicas. Preconditions: no change of owners is in progress, and in a sloppy
    /// table, a hint replica that leaves is empty or lost.
    public func withHintReplicas(_ hintReplicas: [ReplicaID]) -> QuorumPlacement {
        precondition(isSettled)
        var next = following()
        next.hintReplicas = hintReplicas
        return next
    }

    /// Whether the old set of owners may be dropped: so many of them have stored this epoch, as listed in `stored`,
    /// that the rest cannot form a read quorum.
    public func mayFinish(stored: [ReplicaID], _ policy: QuorumPolicy) -> Bool {
        let policy = policy.among(sets[0].count)
        return sets[0].count { stored.contains($0) } >= policy.copies - policy.reads + 1
    }

    /// Whether no read or write of an earlier epoch can complete any more, because too few replicas still accept one.
    /// `stored` lists the replicas that have stored this epoch.
    public func fencesEarlierEpochs(stored: [ReplicaID], _ policy: QuorumPolicy) -> Bool {
        let others = (policy.isSloppy ? members : owners).count { !stored.contains($0) }
        let policy = policy.among(sets[0].count)
        return others < min(policy.reads, policy.writes)
    }

    /// Returns a copy of the placement with epoch zero, so that every replica rejects requests made with it.
    public func withoutEpoch() -> QuorumPlacement {
        var withheld = self
        withheld.epoch = .none
        return withheld
    }

    /// The same replicas in the next epoch.
    public func following() -> QuorumPlacement {
        var next = self
        next.epoch = epoch.next()
        return next
    }
}

extension QuorumPlacement {
    public func encode(into writer: inout ByteWriter) {
        writer.write(epoch)
        writer.write(list: sets) { writer, set in writer.write(list: set) }
        writer.write(joiningOwner != nil)
        writer.write(list: hintReplicas)
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        let epoch: Epoch = try reader.read()
        let sets = try reader.readList(elementBytesMin: 4) { (reader) throws(DatabaseError) in
            try reader.readList(of: ReplicaID.self, elementBytesMin: 4)
        }
        let isFilling = try reader.readBool()
        let hintReplicas = try reader.readList(of: ReplicaID.self, elementBytesMin: 4)
        guard 1...2 ~= sets.count, !sets[0].isEmpty, !isFilling || sets.count == 2,
            sets.allSatisfy({ 0...1 ~= $0.count - sets[0].count && Set($0).count == $0.count }),
            sets.count == 1 || sets[1].count(where: { !sets[0].contains($0) }) == 1,
            hintReplicas.allSatisfy({ replica in !sets.contains { $0.contains(replica) } })
        else {
            throw DatabaseError(
                .malformed,
                "corrupt or unsupported data: the replica membership of a quorum table is "
                    + "inconsistent: \(sets)")
        }
        self.init(epoch: epoch, owners: sets[0], hintReplicas: hintReplicas)
        self.sets = sets
        readers = isFilling ? sets[0] : sets[sets.count - 1]
    }
}
