// Lists over shards that are being copied: the former owner's records are merged into the page.

import KVBase
import Metrics
import NodeCore
import ReplicationCore
import ShardCore
import WireProtocol

extension GroupReplica {
    /// True when the page waits until the former owners told what they hold of it.
    func holds(
        _ operation: ClientOperation, _ list: ListRequest, _ parts: [OwnedShard], waiter: Waiter
    ) throws(DatabaseError) -> Bool {
        var asked: [ShardCopies.Page.Part] = []
        for owned in parts {
            guard case .importing(.group(let source), _, let cursor?) = owned.phase else {
                continue
            }
            for range in ListMerge.ranges(of: owned, list) {
                // Below the cursor everything is here.
                if let end = range.end, compareBytes(end, cursor) <= 0 { continue }
                asked.append(
                    ShardCopies.Page.Part(
                        request: ShardReadRequest(
                            source: source, target: group, shard: owned.shard.id,
                            epoch: owned.shard.epoch, token: context.random.next(),
                            from: range.start, to: range.end,
                            bytesMax: min(list.bytesMax, ShardCopies.pageBytesMax)),
                        asked: context.now))
            }
        }
        guard !asked.isEmpty else { return false }
        guard copies.pages.count < ShardCopies.waitingPagesMax else {
            context.metrics.copyQueueFull.increment()
            throw DatabaseError(
                .overloaded,
                "too many list requests are waiting for shards that are being copied; retry later")
        }
        copies.pages.append(
            ShardCopies.Page(
                operation, waiter, deadline: context.now + ShardCopies.operationWait, parts: asked))
        for part in asked { ask(part.request) }
        return true
    }

    func receivePart(_ response: ShardRecords, _ index: Int) {
        guard let part = copies.pages[index].unanswered[response.token],
            isSound(response, asked: copies.pages[index].parts[part].asked)
        else { return }
        copies.pages[index].take(response)
        if copies.pages[index].unanswered.isEmpty { finish(copies.pages.remove(at: index)) }
    }

    private func finish(_ page: ShardCopies.Page) {
        do throws(DatabaseError) {
            try page.operation.withRawBytes { (bytes) throws(DatabaseError) in
                var reader = ByteReader(bytes)
                try finishList(try ClientOperation(from: &reader), page)
            }
        } catch {
            refuse(page.waiter, error)
        }
    }

    private func finishList(
        _ operation: ClientOperation, _ page: ShardCopies.Page
    ) throws(DatabaseError) {
        guard core.canServeReads(at: context.now) else { return respondNotLeader(page.waiter) }
        var overlays: [Bytes: ShardRecords] = [:]
        // A shard whose copy is finished keeps no tombstones: only its own records count then.
        for part in page.parts where store.state.shards[part.request.shard]?.isImporting == true {
            overlays[part.request.from] = part.response
        }
        _ = try serveList(operation, overlays: overlays, waiter: page.waiter)
    }

    func expirePages(_ now: Instant) {
        guard !copies.pages.isEmpty else { return }
        let expired = copies.pages.filter { $0.deadline <= now }
        copies.pages.removeAll { $0.deadline <= now }
        for page in expired {
            node.responder.reply(
                page.waiter,
                error: DatabaseError(
                    .unavailable, "the source group of a moving shard does not respond"))
        }
        for index in copies.pages.indices {
            for part in copies.pages[index].parts.indices
            where copies.pages[index].parts[part].response == nil
                && now - copies.pages[index].parts[part].asked >= ShardCopies.responseWait
            {
                copies.passOverReplica(asked: copies.pages[index].parts[part].asked, now: now)
                copies.pages[index].parts[part].asked = now
                ask(copies.pages[index].parts[part].request)
            }
        }
    }
}
