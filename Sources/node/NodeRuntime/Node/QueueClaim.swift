import KVBase

/// Counts one request queue of a leader against `NodeMemory`, as far as it exceeds `NodeMemory.queueBytes`.
///
/// It never claims more than fits, because the queued programs may need the memory that claims must leave to them.
/// Confined to the node's event loop.
final class QueueClaim {
    /// The claim changes in steps of this size, so that few requests take the budget's lock.
    private static let stepBytes = 256 << 10
    /// An empty queue admits a request of this size even if the budget is full, so that any one record can be written.
    private static let loneBytesMax = Limits.keyBytesMax + Limits.valueBytesMax + (4 << 10)

    private let context: NodeContext
    private let memory: NodeMemory
    private let claim: NodeMemory.Claim

    init(_ context: NodeContext) {
        (self.context, memory) = (context, context.memory)
        claim = NodeMemory.Claim(on: context.memory)
    }

    /// Returns whether a request of `byteCount` bytes may join the `queued` bytes, and claims its memory if so.
    func admits(_ byteCount: Int, behind queued: Int) -> Bool {
        let wanted = excess(of: queued + byteCount)
        guard wanted > claim.byteCount else {
            shrink(to: queued + byteCount)
            return true
        }
        while !claim.resize(to: wanted) {
            guard context.heldReplies.evictCopy() else {
                return queued == 0 && byteCount <= Self.loneBytesMax
            }
        }
        return true
    }

    /// Gives back what a queue of `queued` bytes does not need.
    func shrink(to queued: Int) {
        let wanted = excess(of: queued)
        if wanted < claim.byteCount { claim.set(to: wanted) }
    }

    private func excess(of queued: Int) -> Int {
        (max(0, queued - memory.queueBytes) + Self.stepBytes - 1) / Self.stepBytes * Self.stepBytes
    }
}
