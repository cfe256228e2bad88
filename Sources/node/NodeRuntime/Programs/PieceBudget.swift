import KVBase
import SecurityCore

/// Bounds the memory that a node's leaders use for programs and replies that exceed a frame and are transferred in
/// pieces. Each user gets a fair share.
final class PieceBudget {
    /// A reservation of bytes in the `PieceBudget`, which ends when this object is deallocated. Only the event loop may
    /// release the object.
    final class Claim {
        private let budget: PieceBudget
        private let user: UInt64
        private let byteCount: Int

        fileprivate init(_ budget: PieceBudget, user: UInt64, byteCount: Int) {
            (self.budget, self.user, self.byteCount) = (budget, user, byteCount)
            budget.shares.add(byteCount, to: user)
        }

        deinit { budget.shares.add(-byteCount, to: user) }
    }

    private let bytesMax: Int
    private var shares = FairShares<UInt64>()

    init(bytesMax: Int = 512 << 20) { self.bytesMax = bytesMax }

    var claimedBytes: Int { shares.total }

    func claim(_ byteCount: Int, for user: UInt64) throws(DatabaseError) -> Claim {
        guard shares.admits(byteCount, for: user, limit: bytesMax) else {
            throw DatabaseError(
                .overloaded,
                "too many large scripts, transactions and replies are in progress; nothing was"
                    + " applied")
        }
        return Claim(self, user: user, byteCount: byteCount)
    }
}
