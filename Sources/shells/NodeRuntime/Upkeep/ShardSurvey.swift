// How many records and bytes the shards of led groups have, counted off the loop.

import EventLoop
import KVBase
import NodeCore
import ReplicationCore
import ShardCore
import StorageAPI
import Threads
import ValueCore

/// What was counted, and when the next group may be.
struct ShardSurvey {
    /// How much of the time counting may take, as one part in so many.
    private static let share: UInt64 = 25

    private(set) var reports = SortedRecords<ShardID, ShardReport>()
    /// Whose reports are newer than the last heartbeats.
    private(set) var changed: [ShardID] = []
    /// Of each group the first deadline that was found in it.
    private var deadlines: [GroupID: Moment] = [:]
    private var notBefore = Instant.origin
    /// On the present count, without the surveyor's other work between its slices.
    private var worked = Nanoseconds.zero
    private var last = GroupID.none

    /// The group to be counted now, if one is. In turn: one that is always written to must not keep the others
    /// waiting. `due` is in order.
    mutating func begin(_ due: [GroupID], at now: Instant) -> GroupID? {
        guard now >= notBefore, let group = due.first(where: { $0 > last }) ?? due.first
        else { return nil }
        last = group
        notBefore = .distantFuture
        return group
    }

    mutating func didSlice(in time: Nanoseconds) { worked = worked + time }

    mutating func end(at now: Instant) {
        notBefore = now + max(.seconds(1), worked * Self.share)
        worked = .zero
    }

    /// It holds something that may have to go.
    func hasDeadline(_ group: GroupID, before time: Moment) -> Bool {
        deadlines[group].map { $0 < time } ?? false
    }

    mutating func note(_ deadline: Moment, of group: GroupID) {
        deadlines[group] = deadline == .never ? nil : deadline
    }

    mutating func note(_ report: ShardReport) {
        guard reports[report.shard] != report else { return }
        reports.set(report, for: report.shard)
        changed.append(report.shard)
    }

    /// The shard is not here any more. It may be here in another group, with a later epoch than this.
    mutating func forget(_ shard: ShardID, through epoch: Epoch) {
        if let known = reports[shard], known.epoch <= epoch { reports.remove(shard) }
    }

    /// The controllers were told.
    mutating func forgetChanges() { changed.removeAll(keepingCapacity: true) }
}

extension NodeServer {
    /// Counts the shards of a led group that changed, or in which something is over.
    func surveyShards() {
        let time = Moment(milliseconds: versionTime / 1_000_000)
        let due = replicas.elements.filter {
            $0.isLeader && !$0.isFailed
                && ($0.store.changedShards || survey.hasDeadline($0.group, before: time))
        }
        guard let group = survey.begin(due.map(\.group), at: now), let replica = replicas[group]
        else { return }
        // A shard on the move keeps the figure that it left with until its new group has all of it.
        let shards = replica.store.state.shards.elements.filter { $0.phase == .owned }
        replica.store.willCountShards()
        goOn(ShardCount(shards, in: replica.store.id), of: replica, time: time)
    }

    private func goOn(
        _ count: ShardCount, of replica: GroupReplica, time: Moment
    ) {
        // Its records may be going.
        guard replicas[replica.group] === replica, !replica.isFailed,
            replica.store.id == count.store
        else { return survey.end(at: now) }
        guard !count.isDone else {
            survey.end(at: now)
            survey.note(count.tallies.map(\.deadline).min() ?? .never, of: replica.group)
            for tally in count.tallies
            where replica.store.state.shards[tally.report.shard]?.shard.epoch == tally.report.epoch
            {
                survey.note(tally.report)
                if tally.deadline < time { expiries.add(tally.report.shard, of: replica.group) }
            }
            return
        }
        do throws(DatabaseError) {
            let view = try replica.store.engine.snapshot()
            surveys.fetch(on: replica.disk.surveyor) {
                defer { view.release() }
                let began = EventLoop.runningNow()
                var count = count
                count.countSlice(of: view)
                return (count, EventLoop.runningNow() - began)
            } then: { [unowned self] (count: ShardCount, took: Nanoseconds) in
                survey.didSlice(in: took)
                goOn(count, of: replica, time: time)
            }
        } catch {
            replica.store.didNotCountShards()
            survey.end(at: now)
            replica.disk.report(error)
        }
    }
}
