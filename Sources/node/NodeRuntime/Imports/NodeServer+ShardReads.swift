// Leaders read shards that move to them, as far as a turn here has time and the link room: one command asks for thousands of records.

import EventLoop
import KVBase
import NodeCore
import ShardCore
import WireProtocol

struct ShardRead {
    var request: ShardReadRequest
    /// May be this node.
    var asker: NodeID
    /// See `GroupReplica.answer`.
    var passesAll = false
    var came: Instant
}

extension NodeServer {
    func receive(_ read: ShardRead) {
        // The copy itself asks for one chunk at a time.
        guard read.request.to != nil else { return answer(read) }
        if shardReads.isEmpty {
            if read.came <= shares.shardReads.end(from: read.came), peers.hasRoom(to: read.asker) {
                return answer(read)
            }
            answerShardReadsLater()
        }
        shardReads.append(read)
    }

    func receive(_ answer: ShardRecords) {
        replicas[answer.target]?.receive(answer)
    }

    private func answerShardReadsLater() {
        loop.schedule(after: .milliseconds(1)) { [unowned self] in
            // Another replica has been asked for these.
            let now = now
            var left = shardReads.drop { now - $0.came > ShardCopies.answerWait }
            shardReads = []
            while self.now <= now + Self.engineShare, let read = left.popFirst() {
                if peers.hasRoom(to: read.asker) { answer(read) } else { shardReads.append(read) }
            }
            shardReads += left
            if !shardReads.isEmpty { answerShardReadsLater() }
        }
    }

    private func answer(_ read: ShardRead) {
        let request = read.request
        guard let replica = replicas[request.source] else { return }
        let answer = replica.answer(request, passesAll: read.passesAll)
        if request.to == nil {
            let bytes = answer.records.reduce(0) { $0 + $1.routedKey.count + $1.body.count }
            replica.disk.scheduler.didServe(bytes: bytes)
        }
        guard read.asker != cluster.node else { return selfAnswers.append(answer) }
        peers.send(.shardRecords, to: read.asker) { answer.encode(into: &$0) }
    }
}
