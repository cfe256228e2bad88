import KVBase
import SecurityCore

/// Bounds the memory of the programs and replies that a node's leaders keep in pieces, with a share for each user.
final class PieceBudget {
    /// Holds a part of the budget for as long as it exists. Only the event loop may release it.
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
