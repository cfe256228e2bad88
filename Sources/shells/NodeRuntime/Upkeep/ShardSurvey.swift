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

    mutating func end(since began: Instant, at now: Instant) {
        notBefore = now + max(.seconds(1), (now - began) * Self.share)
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
        let began = now
        guard let group = survey.begin(due.map(\.group), at: began), let replica = replicas[group]
        else { return }
        // A shard on the move keeps the figure that it left with until its new group has all of it.
        let shards = replica.store.state.shards.elements.filter { $0.phase == .owned }
        replica.store.willCountShards()
        goOn(ShardCount(shards, in: replica.store.id), of: replica, since: began, time: time)
    }

    private func goOn(
        _ count: ShardCount, of replica: GroupReplica, since began: Instant, time: Moment
    ) {
        // Its records may be going.
        guard replicas[replica.group] === replica, !replica.isFailed,
            replica.store.id == count.store
        else { return survey.end(since: began, at: now) }
        guard !count.isDone else {
            survey.end(since: began, at: now)
            survey.note(count.tallies.map(\.deadline).min() ?? .never, of: replica.group)
            for tally in count.tallies where replica.store.state.shards[tally.report.shard] != nil {
                survey.note(tally.report)
                if tally.deadline < time { expiries.add(tally.report.shard, of: replica.group) }
            }
            return
        }
        do throws(DatabaseError) {
            let view = try replica.store.engine.snapshot()
            surveys.fetch(on: replica.disk.surveyor) {
                defer { view.release() }
                var count = count
                count.countSlice(of: view)
                return count
            } then: { [unowned self] in
                goOn($0, of: replica, since: began, time: time)
            }
        } catch {
            replica.store.didNotCountShards()
            survey.end(since: began, at: now)
            replica.disk.report(error)
        }
    }
}
