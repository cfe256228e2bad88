// Where many look-ups go to files, engines are told beforehand what the next requests and entries will read.

import KVBase
import Metrics
import NodeCore
import QuorumCore
import ReplicationCore
import ShardCore
import StorageAPI

extension RequestIntake {
    /// The least number of keys in a round: a few for each thread, so that all finish at about the same time.
    var readAheadMin: Int { max(64, 4 * context.settings.readThreads) }

    func readAheadCount(of engine: any StorageEngine) -> Int {
        max(readAheadMin, engine.readAheadCount)
    }

    /// So many bytes count as a step: a large transaction brings no keys, and is decoded all the same.
    static let stepBytes = 4 << 10

    var wantsReadAhead: Bool { disks.contains { $0.wantsReadAhead } }

    func readAhead(_ wanted: WantedKeys, in engine: any StorageEngine) {
        context.metrics.readsAhead.increment(by: UInt64(engine.readAhead(wanted)))
    }

    /// Reads ahead for the first unread requests of the sessions, in equal parts. Returns the number of requests of each.
    func readAhead(for sessions: [RouterSession]) -> [Int] {
        var rounds = disks.flatMap(\.allEngines).filter(\.wantsReadAhead).map {
            Round(engine: $0)
        }
        let count = rounds.map { readAheadCount(of: $0.engine) }.min() ?? readAheadMin
        var budget = ReadAheadBudget(keys: count)
        let counts = sessions.map { session in
            session.unread.look(atMost: count / sessions.count) {
                (reader, frame) throws(DatabaseError) in
                guard !budget.isSpent else { return false }
                let before = reader.remaining
                let index = try addKeysRead(&reader, isRaftGroup: frame.isLed, to: &rounds)
                let steps = (before - reader.remaining) / Self.stepBytes
                guard let index else { return budget.admit(keys: 0, bytes: 0, steps: steps) }
                return rounds[index].wanted.endPart {
                    budget.admit(keys: $0, bytes: $1, steps: steps)
                }
            }
        }
        for round in rounds { readAhead(round.wanted, in: round.engine) }
        return counts
    }

    private struct Round {
        let engine: any StorageEngine
        var wanted = WantedKeys()
    }

    /// Adds the keys that the next request reads. Returns the index of its round, or nil if it has none or would be refused.
    private func addKeysRead(
        _ reader: inout ByteReader, isRaftGroup: Bool, to rounds: inout [Round]
    ) throws(DatabaseError) -> Int? {
        func position(of replica: GroupReplica) -> Int? {
            replica.isFailed ? nil : rounds.firstIndex { $0.engine === replica.store.engine }
        }
        guard isRaftGroup else {
            let request = try QuorumRequest(from: &reader)
            guard let replica = replicas[owner: request.replica], let index = position(of: replica)
            else {
                return nil
            }
            replica.store.addKeysRead(taking: request, to: &rounds[index].wanted)
            return index
        }
        _ = try reader.readUInt32()
        let operation = try ClientOperation(from: &reader)
        guard let replica = replicas[operation.group],
            replica.isLeader || operation.flags.contains(.stale), let index = position(of: replica)
        else { return nil }
        replica.store.addKeysRead(taking: operation, to: &rounds[index].wanted)
        return index
    }

    /// Reads ahead for the backlog of `replica` from `index` on, and for `others`, since with many groups each has few writes.
    func readAhead(from index: Int, of replica: GroupReplica, then others: ArraySlice<GroupReplica>)
    {
        let engine = replica.store.engine
        var wanted = WantedKeys()
        var budget = ReadAheadBudget(keys: readAheadCount(of: engine))
        replica.applier.gather(from: index, into: &wanted, &budget)
        for other in others.prefix(readAheadMin)
        where other.store.engine === engine && other.raft.backlog.isDue {
            other.applier.gather(from: 0, into: &wanted, &budget)
        }
        readAhead(wanted, in: engine)
    }
}
