import KVBase
import NodeCore
import ShardCore

/// Counts the requests that a replica admits, and attributes them to their group, shard and table.
final class RequestCounter {
    /// The cumulative number of admitted reads.
    @exclusivity(unchecked) private(set) var admittedReads: UInt64 = 0
    @exclusivity(unchecked) private(set) var admittedWrites: UInt64 = 0
    /// The write requests that are yet to be charged the CPU time of this turn's log entries.
    @exclusivity(unchecked) var unchargedWrites = CostBatch()
    private let store: ReplicaStore
    private let group: GroupID
    private let isRaftGroup: Bool
    private let costs: RequestCosts

    init(of store: ReplicaStore, costs: RequestCosts) {
        (self.store, self.costs) = (store, costs)
        (group, isRaftGroup) = (store.group, store.ranges == nil)
    }

    /// Counts a request for one record, whose key must be in `store.key`. A request that has waited for a record from
    /// the shard's former owner was counted before, so it is only added to `unchargedWrites`, if it is a write.
    func count(_ operation: ClientOperation, _ owned: OwnedShard, _ waiter: Waiter) {
        let (isWrite, bytes) = (operation.code.isWrite, operation.key.count + operation.value.count)
        if !operation.flags.contains(.previousImported) {
            count(owned, routedKey: store.key.routedKey, isWrite: isWrite, bytes: bytes, waiter)
        } else if isWrite, costs.isMeasuring {
            unchargedWrites.add(costRequest(owned, waiter), bytes: bytes)
        }
    }

    func count(
        _ owned: OwnedShard, routedKey: UnsafeRawBufferPointer, isWrite: Bool, bytes: Int,
        _ waiter: Waiter
    ) {
        let request = costRequest(owned, waiter)
        if isWrite { admittedWrites += 1 } else { admittedReads += 1 }
        costs.tableLoads.add(
            to: owned.shard.table, operations: 1, records: 1, received: bytes,
            nodeTime: costs.count(NodeTime(isWrite: isWrite, bytes: bytes), isQuorum: !isRaftGroup))
        costs.addToBatch(request, bytes: bytes)
        if isWrite, costs.isMeasuring, isRaftGroup { unchargedWrites.add(request, bytes: bytes) }
        costs.load.count(owned, group: group, isWrite: isWrite, bytes: bytes, routedKey: routedKey)
    }

    /// Counts `times` commands of a program, of `bytes` each, as if they all used one key.
    func count(
        _ owned: OwnedShard, routedKey: UnsafeRawBufferPointer, isWrite: Bool, bytes: Int,
        times: Int, _ waiter: Waiter
    ) {
        let (request, count, total) = (costRequest(owned, waiter), UInt64(times), bytes * times)
        if isWrite { admittedWrites += count } else { admittedReads += count }
        let weight = NodeTime(weight: NodeTime(isWrite: isWrite, bytes: bytes).weight * count)
        costs.tableLoads.add(
            to: owned.shard.table, operations: count, records: times, received: total,
            nodeTime: costs.count(weight))
        costs.addToBatch(request, operations: times, bytes: total)
        if isWrite, costs.isMeasuring {
            unchargedWrites.add(request, operations: times, bytes: total)
        }
        costs.load.count(
            owned, group: group, isWrite: isWrite, bytes: bytes, times: count, routedKey: routedKey)
    }

    /// Makes a request that was counted before pay for more bytes in this turn's log entries.
    func countLogged(bytes: Int, _ owned: OwnedShard, _ waiter: Waiter) {
        if costs.isMeasuring { unchargedWrites.add(costRequest(owned, waiter), bytes: bytes) }
    }

    func count(_ reads: ReadTally) {
        for run in reads.runs {
            admittedReads += UInt64(run.count)
            costs.tableLoads.add(
                to: run.table, operations: UInt64(run.count), records: run.count,
                received: run.receivedBytes, sent: run.sentBytes,
                nodeTime: costs.count(
                    NodeTime(
                        reads: UInt64(run.count),
                        bytesRead: UInt64(run.receivedBytes + run.sentBytes))))
        }
        costs.load.count(reads, group: group)
    }

    /// Counts one page of a list.
    func countList(_ parts: [OwnedShard], from: Bytes, _ waiter: Waiter) {
        admittedReads += 1
        if let first = parts.first {
            let time = costs.count(NodeTime(isWrite: false, bytes: 0), isQuorum: !isRaftGroup)
            costs.tableLoads.add(to: first.shard.table, operations: 1, nodeTime: time)
            costs.addToBatch(costRequest(first, waiter), bytes: 0)
        }
        costs.load.countList(parts, group: group, from: from)
    }

    /// Adds the size of a response to its table's load, and to the request's share of the batch that is being timed.
    func countResponse(bytes: Int, _ owned: OwnedShard, _ waiter: Waiter) {
        let time = costs.count(NodeTime(bytesRead: UInt64(bytes)))
        costs.tableLoads.add(to: owned.shard.table, sent: bytes, nodeTime: time)
        costs.addToBatch(costRequest(owned, waiter), operations: 0, bytes: bytes)
    }

    func costRequest(_ owned: OwnedShard, _ waiter: Waiter) -> CostBatch.Request {
        CostBatch.Request(waiter, group: group, shard: owned.shard.id, table: owned.shard.table)
    }
}
