// Leaders read shards that move to them, as far as a turn here has time and the link room: one command asks for thousands of records.

import EventLoop
import KVBase
import NodeCore
import ShardCore
import WireProtocol

struct ShardRead {
    var request: ShardReadRequest
    /// May be this node.
    var requester: NodeID
    /// See `GroupReplica.response`.
    var passesAll = false
    var came: Instant
}

/// Responds to the groups that import a shard from a replica on this node.
final class ShardReadServer {
    private let context: NodeContext
    private let replicas: GroupReplicas
    /// The reads for which a turn had no time or the link no space, oldest first. A timer is set for them.
    private var waiting: [ShardRead] = []
    private var ownResponses: [ShardRecords] = []

    init(_ context: NodeContext, replicas: GroupReplicas) {
        (self.context, self.replicas) = (context, replicas)
    }

    var hasOwnResponses: Bool { !ownResponses.isEmpty }

    /// Delivers the responses to replicas on this node. Call at the end of a turn, when none of them is at work.
    func deliverOwnResponses() {
        for response in exchange(&ownResponses, with: []) {
            replicas[response.target]?.receive(response)
        }
    }

    func receive(_ read: ShardRead) {
        // The copy itself asks for one chunk at a time.
        guard read.request.to != nil else { return respond(read) }
        if waiting.isEmpty {
            if read.came <= context.shares.shardReads.end(from: read.came),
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
            var left = waiting.drop { start - $0.came > ShardCopies.responseWait }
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
        let response = replica.response(request, passesAll: read.passesAll)
        if request.to == nil {
            let bytes = response.records.reduce(0) { $0 + $1.routedKey.count + $1.body.count }
            replica.disk.scheduler.didServe(bytes: bytes)
        }
        guard read.requester != context.cluster.node else { return ownResponses.append(response) }
        context.peers.send(.shardRecords, to: read.requester) { response.encode(into: &$0) }
    }
}
