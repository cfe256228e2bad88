// Followers that catch up from spilled entries, in a group whose network and disks answer at once.

import KVBase
import ReplicationCore
import Testing

private final class Host {
    var replica: Replica
    /// What a restart finds.
    var stored: RestoredState
    var files: [SpillSegment: [LogEntry]] = [:]
    var isAway = false
    /// Not nil while its disk stalls.
    var stalledTickets: [PersistTicket]?
    var entriesReceived = 0
    var spillWrites = 0

    init(_ id: Int, stored: RestoredState, tuning: Tuning, now: Instant) {
        self.stored = stored
        replica = Replica(
            group: GroupID(1), id: ReplicaID(UInt32(id)), tuning: tuning, restored: stored, seed: 1,
            now: now)
    }

    func perform(_ task: SpillTask) -> SpillEvent? {
        switch task {
        case .write(let entries, let segment, let former):
            spillWrites += 1
            let before = former.flatMap { files.removeValue(forKey: $0) } ?? []
            files[segment] = before + entries
        case .remove(let segment): files[segment] = nil
        case .read(let read):
            guard let entries = files[read.segment] else { return .failed }
            return .read(read, Array(entries.drop { $0.index < read.first }.prefix(read.countMax)))
        }
        return nil
    }
}

/// Replicas 1 to 3, of which the first leads.
private final class Group {
    private var hosts: [Host] = []
    private var tuning = Tuning()
    private var now = Instant(nanoseconds: 1_000_000_000)
    private let limit: Int?
    private var leader = 1
    private(set) var snapshots: [ReplicaID] = []
    private(set) var retainMessages = 0

    init(limit: Int? = 1 << 20, away: Int? = nil) {
        self.limit = limit
        tuning.retainedBytesMax = 200
        tuning.spillSegmentBytes = 1_500
        tuning.appendEntriesMax = 4
        tuning.appendsInFlightMax = 4
        let ids: [UInt32] = [1, 2, 3]
        let empty = RestoredState(
            hardState: HardState(), applied: LogPosition(),
            membership: Membership(
                voters: ids.map { Member(replica: ReplicaID($0), node: NodeID($0)) }),
            entries: [], compacted: LogPosition())
        for id in 1...3 {
            hosts.append(Host(id, stored: empty, tuning: tuning, now: now))
            restart(id)
            self[id].isAway = id == away
        }
        elect(1)
        write(batches: 2)
    }

    subscript(id: Int) -> Host { hosts[id - 1] }

    func step(_ first: Int, _ event: Event) {
        var queue = [(first, event)]
        while !queue.isEmpty {
            let (id, event) = queue.removeFirst()
            let host = self[id]
            var effects = Effects()
            host.replica.step(event, now: now, into: &effects)
            for persist in effects.persists {
                if let state = persist.hardState { host.stored.hardState = state }
                if let first = persist.entries.first {
                    host.stored.entries.removeAll { $0.index >= first.index }
                    host.stored.entries += persist.entries
                }
                host.stalledTickets?.append(persist.ticket)
                if host.stalledTickets == nil { queue.append((id, .persisted(persist.ticket))) }
            }
            for (to, message) in effects.messages {
                let target = self[Int(to.rawValue)]
                guard !host.isAway, !target.isAway else { continue }
                if case .append(_, _, let entries, _) = message {
                    target.entriesReceived += entries.count
                }
                if case .retain = message { retainMessages += 1 }
                queue.append((Int(to.rawValue), .message(from: host.replica.id, message)))
            }
            if let last = effects.committed.last {
                host.stored.applied = LogPosition(index: last.index, term: last.term)
                queue.append((id, .applied(last.index)))
            }
            for task in effects.spills {
                if let response = host.perform(task) { queue.append((id, .spill(response))) }
            }
            snapshots += effects.snapshotsNeeded
        }
    }

    func beat(_ count: Int = 10) {
        for _ in 0..<count {
            now = now + tuning.heartbeatInterval
            step(leader, .tick)
        }
    }

    func elect(_ id: Int) {
        step(leader, .stepDown)
        now = now + .seconds(1)
        step(id, .nominate(self[id].replica.term.next()))
        leader = id
        #expect(self[id].replica.role == .leader)
    }

    func propose(_ count: Int) {
        step(leader, .propose(Array(repeating: Bytes(repeating: 7, count: 100), count: count)))
    }

    /// Ten entries and a checkpoint each.
    func write(batches: Int) {
        for _ in 0..<batches {
            propose(10)
            checkpoint()
        }
    }

    func checkpoint() {
        beat(1)
        for id in 1...3 where !self[id].isAway {
            let host = self[id]
            step(id, .compact(upTo: host.stored.applied.index))
            let released = host.replica.retention.logHold ?? host.stored.applied
            guard released.index > host.stored.compacted.index else { continue }
            host.stored.compacted = released
            host.stored.entries.removeAll { $0.index <= released.index }
        }
    }

    func restart(_ id: Int) {
        self[id].replica = Host(id, stored: self[id].stored, tuning: tuning, now: now).replica
        guard let limit else { return }
        step(id, .spill(.recovered(Array(self[id].files.keys))))
        step(id, .spill(.limit(bytes: limit)))
    }

    func bringBack(_ id: Int) {
        self[id].entriesReceived = 0
        self[id].isAway = false
        beat()
    }

    func expectCaughtUp(_ id: Int, with entries: Int) {
        #expect(snapshots.isEmpty)
        #expect(self[id].stored.applied == self[leader].replica.lastPosition)
        #expect(self[id].entriesReceived == entries)
        #expect(hosts.allSatisfy { $0.files.isEmpty })
    }
}

struct CatchUpTests {
    /// Replica 3 has missed 100 entries.
    private func afterAbsence(limit: Int? = 1 << 20) -> Group {
        let group = Group(limit: limit)
        group[3].isAway = true
        group.write(batches: 10)
        return group
    }

    @Test func aReturningFollowerGetsExactlyWhatItMissed() {
        let group = afterAbsence()
        #expect(group[1].replica.retainedBytes <= 200)
        group.bringBack(3)
        group.expectCaughtUp(3, with: 100)
    }

    @Test func whatExceedsTheNodesShareIsSpilled() {
        let group = Group()
        group[1].replica.retentionShare = 0
        group[3].isAway = true
        group.write(batches: 3)
        #expect(group[1].replica.retainedBytes == 0)
        group.bringBack(3)
        group.expectCaughtUp(3, with: 30)
    }

    @Test(arguments: [false, true]) func aNewLeaderHasTheEntriesToo(restarts: Bool) {
        let group = afterAbsence()
        if restarts { for id in 1...3 { group.restart(id) } }
        group.elect(2)
        group.write(batches: 5)
        group.bringBack(3)
        group.expectCaughtUp(3, with: 151)
    }

    @Test func aFormerLeadersUncommittedEntriesAreReplaced() {
        let group = Group()
        group[1].isAway = true
        group.propose(35)
        for leader in [2, 3] {
            group.elect(leader)
            group.write(batches: 3)
        }
        group.bringBack(1)
        group.expectCaughtUp(1, with: 62)
    }

    @Test func aSlowDiskGetsNothingTwiceAndNoMoreThanTheWindow() {
        let group = afterAbsence()
        let follower = group[3]
        follower.stalledTickets = []
        group.bringBack(3)
        group.beat(20)
        #expect((5...16).contains(follower.entriesReceived))
        let tickets = follower.stalledTickets ?? []
        for ticket in tickets { group.step(3, .persisted(ticket)) }
        let rest = follower.stalledTickets ?? []
        follower.stalledTickets = nil
        for ticket in rest { group.step(3, .persisted(ticket)) }
        group.beat()
        group.expectCaughtUp(3, with: 100)
    }

    @Test func aShortLagHoldsTheLogForOneCheckpointInsteadOfSpilling() {
        let group = Group()
        group[3].isAway = true
        group.propose(2)
        group.checkpoint()
        for id in 1...2 {
            #expect(group[id].spillWrites == 0)
            #expect(group[id].replica.retention.logHold == group[3].replica.lastPosition)
        }
        group.checkpoint()
        for id in 1...2 {
            #expect(group[id].spillWrites == 1)
            #expect(group[id].replica.retention.logHold == nil)
        }
    }

    @Test(arguments: [0, 500, 4_000]) func beyondTheLimitSpillingStops(limit: Int) {
        let group = afterAbsence(limit: limit)
        #expect(group[1].files.isEmpty && group[2].files.isEmpty)
        group.bringBack(3)
        #expect(group.snapshots == [ReplicaID(3)])
    }

    @Test func aLowerLimitDeletesFilesAtOnce() {
        let group = afterAbsence()
        #expect(!group[2].files.isEmpty)
        group.step(2, .spill(.limit(bytes: 0)))
        #expect(group[2].files.isEmpty)
    }

    @Test(arguments: [false, true]) func aMissingFileMeansASnapshot(restarts: Bool) {
        let group = afterAbsence()
        let segments = group[1].files.keys.sorted { $0.last.index < $1.last.index }
        group[1].files[segments[2]] = nil
        if restarts {
            group.restart(1)
            #expect(Set(group[1].files.keys) == Set(segments[3...]))
            group.elect(1)
        }
        group.bringBack(3)
        #expect(group.snapshots == [ReplicaID(3)])
        #expect(group[1].files.isEmpty)
    }

    @Test func anEmptyReplicaGetsASnapshotAndThenWhatFollowedIt() {
        let group = Group(away: 3)
        group.bringBack(3)
        let position = group[1].stored.applied
        group[3].isAway = true
        group.beat(300)
        group.write(batches: 5)
        group.bringBack(3)
        let membership = group[1].replica.membership
        group.step(
            3, .snapshotInstalled(position: position, membership: membership, from: ReplicaID(1)))
        #expect(group.snapshots == [ReplicaID(3)])
        #expect(group[3].entriesReceived == 50)
    }

    /// As the controllers' metadata group, and nodes below level 6.
    @Test func withoutALimitNothingIsSpilledOrAnnounced() {
        let group = afterAbsence(limit: nil)
        group.bringBack(3)
        #expect(group.snapshots == [ReplicaID(3)])
        #expect(group.retainMessages == 0 && group[1].spillWrites == 0)
    }

    @Test func aRequestedSnapshotIsStartedOnceAndOnlyByTheLeader() {
        let group = Group()
        for id in [1, 1, 2] { group.step(id, .snapshotRequested(by: ReplicaID(3))) }
        #expect(group.snapshots == [ReplicaID(3)])
    }

    @Test func aFollowerThatRequestedASnapshotMayGoOnWithTheFiles() {
        let group = afterAbsence()
        let follower = group[3]
        follower.stalledTickets = []
        group.bringBack(3)
        group.step(1, .snapshotRequested(by: ReplicaID(3)))
        group.beat()
        let tickets = follower.stalledTickets ?? []
        follower.stalledTickets = nil
        for ticket in tickets { group.step(3, .persisted(ticket)) }
        group.beat()
        #expect(follower.stored.applied == group[1].replica.lastPosition)
    }

    @Test func aReplicaThatDroppedItsRecordsOwesItsLog() {
        let group = Group()
        let before = group[3].replica
        group.step(3, .recordsDropped(before.membership))
        let after = group[3].replica
        #expect(after.owed == before.lastPosition && after.role == .learner)
        #expect(after.term == before.term && after.lastPosition == LogPosition())
        group.beat()
        #expect(group.snapshots == [ReplicaID(3)])
        group.step(
            3,
            .snapshotInstalled(
                position: before.lastPosition, membership: before.membership, from: ReplicaID(1)))
        #expect(group[3].replica.role == .follower)
    }
}
