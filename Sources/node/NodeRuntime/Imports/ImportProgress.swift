import KVBase
import NodeCore
import ShardCore

/// Counts the bytes and records that each shard import has copied since this replica became leader, for heartbeats. It
/// also tracks the pauses that the controller orders.
final class ImportProgress {
    struct Account {
        var epoch: Epoch
        var bytes = CopiedBytes.ofShard
        var records: UInt64 = 0
        var heldUntil = Instant.origin
    }

    private let context: NodeContext
    private var accounts = SortedRecords<ShardID, Account>()

    init(_ context: NodeContext) { self.context = context }

    /// The copy progress of the shard, which starts from zero if its epoch has changed.
    func account(of owned: OwnedShard) -> Account {
        if let known = accounts[owned.shard.id], known.epoch == owned.shard.epoch { return known }
        return Account(epoch: owned.shard.epoch)
    }

    /// Adds copied bytes and records to the shard's progress. Call it on the leader once the import's cursor has passed
    /// them.
    func count(bytes: UInt64, records: UInt64, of owned: OwnedShard) {
        var account = account(of: owned)
        account.records += records
        if account.bytes.add(bytes) { context.reportSoon() }
        accounts.set(account, for: owned.shard.id)
    }

    /// Pauses the copy of a shard. Operations still fetch the records that they need.
    func hold(_ owned: OwnedShard, for time: Nanoseconds = NodeCommand.holdTime) {
        var account = account(of: owned)
        account.heldUntil = context.now + time
        accounts.set(account, for: owned.shard.id)
    }

    func isHeld(_ shard: ShardID) -> Bool { context.now < accounts[shard]?.heldUntil ?? .origin }

    func reset() { accounts = SortedRecords() }
}
