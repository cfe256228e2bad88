// Delays checkpoints until the backup can do without the log entries that they cover.

import EventLoop
import KVBase

/// Delays engine checkpoints until the data backup no longer needs the log entries that they cover. Owned by the event
/// loop.
///
/// After a crash, the changes of entries that an engine has made durable are rebuilt from its records (`SpanSource`).
/// That is impossible across a command that adds, removes or flushes a shard, and within a large commit. A checkpoint
/// therefore passes such an entry only once the changes up to it are uploaded or spooled.
final class CheckpointGate {
    /// Makes the changes of each group durable up to an index, and then calls back on the loop. Calls finish in order.
    typealias Spool = (_ ends: [GroupID: LogIndex], _ completion: @escaping () -> Void) -> Void

    /// The longest time for which a checkpoint waits for the spool. If the spool's disk hangs, a possible gap in the
    /// backup is better than stopping the engines of the other disks.
    static let timeout = Nanoseconds.seconds(5)

    private let loop: EventLoop
    private let spool: Spool
    /// Per group, the last entry that added, removed or flushed a shard and that no call of `spool` covers yet.
    private var unspooled: [GroupID: LogIndex] = [:]
    private var waiting: [(number: UInt64, start: () -> Void)] = []
    private var lastNumber: UInt64 = 0

    init(_ loop: EventLoop, spool: @escaping Spool) {
        self.loop = loop
        self.spool = spool
    }

    /// Records that the group has applied a command that adds, removes or flushes a shard, in an entry up to `index`.
    func didApplyShardCommand(in group: GroupID, through index: LogIndex) {
        unspooled[group] = index
    }

    /// Calls `start` once a checkpoint may cover everything applied so far, or after `timeout`. Calls keep their order.
    func pass(_ start: @escaping () -> Void) {
        guard !unspooled.isEmpty || !waiting.isEmpty else { return start() }
        lastNumber += 1
        let number = lastNumber
        waiting.append((number, start))
        spool(exchange(&unspooled, with: [:])) { [weak self] in self?.open(through: number) }
        loop.schedule(after: Self.timeout) { [weak self] in self?.open(through: number) }
    }

    /// Drops the waiting checkpoints without starting them, which releases what their closures hold.
    func close() { waiting.removeAll() }

    private func open(through number: UInt64) {
        while let first = waiting.first, first.number <= number { waiting.removeFirst().start() }
    }
}
