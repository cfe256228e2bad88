// A request from an importing group's leader for records of a shard that is fenced on this node.

import EventLoop
import KVBase
import NodeCore
import ShardCore
import StorageAPI
import WireProtocol

struct ShardRead {
    var request: ShardReadRequest
    /// The node that gets the response, which may be this one.
    var requester: NodeID
    var receivedAt: Instant
}

/// Responds to the groups that import a shard from a replica on this node.
final class ShardReadServer {
    private let context: NodeContext
    private let replicas: GroupReplicas
    /// The postponed reads, oldest first: their turn had no time left, or the link to the requester was full. A timer
    /// is set while there are any.
    private(set) var waiting: [ShardRead] = []
    private var ownResponses: [ShardRecords] = []

    init(_ context: NodeContext, replicas: GroupReplicas) {
        (self.context, self.replicas) = (context, replicas)
    }

    var hasOwnResponses: Bool { !ownResponses.isEmpty }

    /// Delivers the queued responses whose requester is a replica on this node. Call it at the end of a turn, when no
    /// replica's code is running.
    func deliverOwnResponses() {
        for response in exchange(&ownResponses, with: []) {
            replicas[response.target]?.receive(response)
        }
    }

    func receive(_ read: ShardRead) {
        if waiting.isEmpty {
            if read.receivedAt <= context.shares.shardReads.end(from: read.receivedAt),
                context.peers.hasSpace(to: read.requester)
            {
                return respond(read)
            }
            respondToShardReadsLater()
        }
        waiting.append(read)
    }

    private func respondToShardReadsLater() {
        context.loop.schedule(after: .milliseconds(1)) { [unowned self] in
            // Another replica has been asked for these.
            let start = context.now
            var left = waiting.drop { start - $0.receivedAt > ShardCopies.responseWait }
            waiting = []
            while context.now <= start + TurnShares.engineShare, let read = left.popFirst() {
                if context.peers.hasSpace(to: read.requester) {
                    respond(read)
                } else {
                    waiting.append(read)
                }
            }
            waiting += left
            if !waiting.isEmpty { respondToShardReadsLater() }
        }
    }

    private func respond(_ read: ShardRead) {
        let request = read.request
        guard let replica = replicas[request.source] else { return }
        let response = records(for: request, at: replica)
        guard read.requester != context.cluster.node else { return ownResponses.append(response) }
        context.peers.send(.shardRecords, to: read.requester) { response.encode(into: &$0) }
    }

    /// Reads the requested records of a fenced shard, or returns an error response.
    private func records(for request: ShardReadRequest, at replica: GroupReplica)
        -> ShardRecords
    {
        do throws(DatabaseError) {
            guard !replica.isFailed, !replica.isInstallingSnapshot else {
                throw DatabaseError(
                    .unavailable,
                    "replica \(replica.id) cannot serve as a copy source: its data is incomplete")
            }
            let held = try replica.store.state.readable(request.shard, request.epoch)
            guard case .fenced = held.phase else {
                throw DatabaseError(
                    .staleEpoch,
                    "cannot copy shard \(request.shard) yet: it is not read-only on this "
                        + "source replica"
                )
            }
            var range = held.shard.range
            if compareBytes(range.start, request.from) < 0 { range.start = request.from }
            if let to = request.to, range.end.map({ compareBytes(to, $0) < 0 }) ?? true {
                range.end = to
            }
            return try read(range, of: held, request, at: replica)
        } catch {
            if error.fault != nil { replica.disk.report(error) }
            return ShardRecords(target: request.target, token: request.token, error: error)
        }
    }

    private func read(
        _ range: KeyRange, of held: OwnedShard, _ request: ShardReadRequest,
        at replica: GroupReplica
    ) throws(DatabaseError) -> ShardRecords {
        var records: [ShardRecords.Record] = []
        var bytes = 0
        var next: Bytes?
        var isDamaged = false
        guard !range.isEmpty else {
            return ShardRecords(target: request.target, token: request.token)
        }
        let prefix = StorageLayout.keyPrefixByteCount
        func add(_ key: UnsafeRawBufferPointer, _ value: UnsafeRawBufferPointer) -> Bool {
            if bytes >= request.bytesMax {
                next = Bytes(key[prefix...])
                return false
            }
            guard let record = StoredRecord(value) else {
                isDamaged = true
                return false
            }
            records.append(
                ShardRecords.Record(
                    routedKey: Bytes(key[prefix...]), sequencer: record.sequencer,
                    body: Bytes(record.body)))
            bytes += key.count + value.count
            return true
        }
        let stored = StorageLayout.range(replica.store.id, held.shard.table, range)
        if range.end == range.start + [0] {
            // A single key. A scan would bypass the filters and the record cache, and seek in every level.
            try stored.start.withRawBytes { (key) throws(DatabaseError) in
                try replica.store.engine.get(key) { value in
                    if let value { _ = add(key, value) }
                }
            }
        } else if let stop = try replica.store.engine.scan(
            stored, passing: ListMerge.deletedMax, add)
        {
            next = stop[prefix...] + [0]
        }
        if isDamaged {
            throw DatabaseError(.storageFailed, "a record of shard \(held.shard.id) is damaged")
        }
        return ShardRecords(
            target: request.target, token: request.token, to: next, records: records)
    }
}

extension HostedReplica {
    /// Returns whether this replica is healthy and has fenced the shard for the group that imports it at `epoch`, so
    /// that it can serve that group's reads.
    func isFenced(_ shard: ShardID, for epoch: Epoch) -> Bool {
        guard !isFailed, !isInstallingSnapshot, let held = store.state.shards[shard],
            case .fenced = held.phase
        else { return false }
        return held.shard.epoch.next() == epoch
    }
}
