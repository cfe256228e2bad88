// The copy in slices: both replicas of each group run the real `ShardImport`.

import KVBase
import NodeCore
import ReplicationCore
import ShardCore

/// A block with one record.
struct MigrationBlock: Sendable {
    var key: Bytes
    var record: MigrationRecord
}

/// What a replica keeps in memory of its import. Only one shard moves at a time.
struct MigrationImport {
    var core: ShardImport<MigrationBlock>
    /// Distinguishes it from earlier imports of the replica.
    let id: UInt64
    /// Of the pull and the ingestion in progress. Changes when they are cancelled.
    var token: UInt64
}

/// Raw values are node ids. The third voter is not simulated: it may claim to have whatever the leader has.
enum MigrationRole: UInt32 {
    case leader = 1
    case follower

    var node: NodeID { NodeID(rawValue) }
}

enum SliceEvent {
    case pulled(token: UInt64, [MigrationBlock], SliceSummary?)
    case checkpointed(id: UInt64)
    case ingested(token: UInt64, [MigrationBlock])
    case notice(Bytes, from: NodeID)
}

extension MigrationSimulation {
    private static let members = Membership(
        voters: (UInt32(1)...3).map { Member(replica: ReplicaID($0), node: NodeID($0)) })

    /// Scaled so that the slowest message takes 300 ms, and the core's timeouts occur.
    private var instant: Instant { Instant.origin + .milliseconds(now * 300 / delayMax) }

    mutating func poll(_ group: Int, _ role: MigrationRole) {
        let replica = groups[group].replica(role)
        guard let owned = replica.state.shards.elements.first(where: { $0.cursor != .end }) else {
            return
        }
        var one =
            groups[group].imports[role]
            ?? MigrationImport(
                core: ShardImport(
                    owned, since: replica.hints.since(owned.shard.id), loggedBytesMax: 8),
                id: random.next(), token: random.next())
        if !groups[group].isBehind { one.core.didSettleProposal() }
        let part: ImportContext.Role =
            switch role {
            case .leader:
                .leader(
                    role.node, Self.members, isPaused: now < groups[group].heldUntil,
                    mayPropose: true)
            case .follower: .follower(awaits: groups[group].awaited, term: Term(1))
            }
        let actions = one.core.poll(
            ImportContext(
                role: part, cursor: owned.cursor, applied: LogIndex(UInt64(replica.applied)),
                hasSpace: !isFaulty || random.chance(9, in: 10),
                sliceBytes: 1 + Int(random.below(16)),
                now: instant))
        for action in actions {
            let done = now + 1 + random.below(delayMax)
            switch action {
            case .pull(let query):
                let (blocks, summary) = response(query, of: owned, group, role)
                heap.push(.slice(group, role, .pulled(token: one.token, blocks, summary)), at: done)
            case .checkpoint: heap.push(.slice(group, role, .checkpointed(id: one.id)), at: done)
            case .ingest(let blocks):
                heap.push(.slice(group, role, .ingested(token: one.token, blocks)), at: done)
            case .cancel: one.token = random.next()
            case .propose(let blocks, let command, _):
                let records = blocks.map {
                    Self.importOperation(owned.shard.id, owned.shard.epoch, $0.key, $0.record)
                }
                propose(
                    group, (records + [Self.bytes(of: command)]).map { ($0, MigrationWaiter.none) })
                if !blocks.isEmpty { count { $0.loggedRemainders += 1 } }
            case .notifyFollowers(let notice):
                // In half of the epochs the follower is cut off, and the third voter makes the majority.
                if isFaulty, owned.shard.epoch.rawValue % 4 < 2 {
                    let progress = ImportNotice(
                        shard: notice.shard, epoch: notice.epoch,
                        content: .progress(one.core.ingested.upperBound))
                    send(.slice(group, .leader, .notice(progress.encoded(), from: NodeID(3))))
                } else {
                    send(.slice(group, .follower, .notice(notice.encoded(), from: role.node)))
                }
            case .notifyLeader(let notice):
                send(.slice(group, .leader, .notice(notice.encoded(), from: role.node)))
            }
        }
        groups[group].imports[role] = one
    }

    mutating func handle(_ event: SliceEvent, _ group: Int, _ role: MigrationRole) throws(Violation)
    {
        guard var one = groups[group].imports[role] else { return }
        switch event {
        case .pulled(let token, let blocks, let summary):
            guard token == one.token else { return }
            if let summary {
                one.core.didPull(blocks, summary)
            } else {
                // Some leaders give up on slices, as they do when the source was revived.
                if one.id % 8 == 0 { one.core.didExhaustSources() }
                one.core.didFailToPull(retryAt: instant)
            }
        case .checkpointed(let id):
            guard id == one.id else { return }
            if role == .leader, canary != .noCheckpoint { groups[group].takeCheckpoint() }
            one.core.didCheckpoint()
        case .ingested(let token, let blocks):
            guard token == one.token else { return }
            if isFaulty, random.chance(1, in: 10) {
                groups[group].ingest(Array(blocks.prefix(1)), role)
                one.core.didFailToIngest(retryAt: instant)
            } else {
                groups[group].ingest(blocks, role)
                one.core.didIngest()
                count { $0.slices += 1 }
            }
        case .notice(let bytes, let sender):
            guard let notice = try? ImportNotice(decoding: bytes) else {
                throw Violation(description: "a notice does not decode")
            }
            one.core.receive(notice, from: sender, now: instant)
        }
        groups[group].imports[role] = one
        poll(group, role)
    }

    /// From either replica of the former owner, or from the asker's peer. No summary: it has refused.
    private mutating func response(
        _ query: SliceQuery, of owned: OwnedShard, _ group: Int, _ role: MigrationRole
    ) -> ([MigrationBlock], SliceSummary?) {
        guard case .importing(.group(let former), _, _) = owned.phase else { return ([], nil) }
        let isPeer = random.chance(1, in: 4)
        let asksLeader = isPeer ? role == .follower : random.chance(1, in: 2)
        let other: MigrationRole = asksLeader ? .leader : .follower
        let source = groups[isPeer ? group : groupIndex(former)]
        let replica = source.replica(other)
        guard
            let selection = try? SliceSelection(
                query, in: replica.state, ingested: source.imports[other]?.core.ingested,
                leadsIn: asksLeader ? Term(1) : nil)
        else { return ([], nil) }
        count {
            if isPeer { $0.peerPulls += 1 }
            if query.loggedIn != Term.none { $0.catchUpPulls += 1 }
            if query.since != .zero { $0.filteredPulls += 1 }
        }
        let keys = replica.sortedKeys(in: selection.range)
        let limit = 1 + Int(random.below(4))
        var summary = SliceSummary(
            end: keys.count > limit ? CopyPosition(keys[limit]) : selection.end)
        var blocks: [MigrationBlock] = []
        for key in keys.prefix(limit) {
            guard let record = replica.records[key], selection.includes(record.version) else {
                summary.cost += 1
                continue
            }
            blocks.append(MigrationBlock(key: key, record: record))
            key.withUnsafeBytes {
                summary.count(
                    $0, valueBytes: record.body.count, isTombstone: record.version.isTombstone)
            }
        }
        return (blocks, summary)
    }
}
