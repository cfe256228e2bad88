// WATCH of a missing key: a key that was created and deleted again leaves no record to compare.

import KVBase
import SecurityCore
import ShardCore

/// Tokens that certify that a key has stayed missing. They exist only in the memory of the leader that issued them.
///
/// A transaction carries a token in place of the watched sequencer. The leader replaces a valid token with `.zero`
/// before logging. Any other token matches no record, so all replicas abort the transaction, using only the log.
///
/// Keys are identified by the hash of their storage key. A collision can only invalidate a token.
public struct AbsenceWatches: Sendable {
    /// A key stays tracked until at least this many other keys have been watched. Beyond that, the user with the
    /// most tracked keys loses its oldest.
    public static let capacity = 65_536

    private struct Watch: Sendable {
        /// Nil until a read finds the key missing, and again once the key is created.
        var token: Sequencer?
        /// The key's shard, which `epoch` qualifies. A shard that moves away and back has a higher epoch, which
        /// invalidates the token, because writes in the other group are not seen here.
        let shard: ShardID
        let epoch: Epoch
        /// The last log entry that may create the key.
        var lastWrite = LogIndex.none

        func covers(_ owned: OwnedShard) -> Bool {
            shard == owned.shard.id && epoch == owned.lowestEpoch
        }
    }

    private var watches = FairCache<UserTag, UInt64, Watch>(limit: 2 * capacity)

    public init() {}

    public var isEmpty: Bool { watches.isEmpty }

    /// Whether the sequencer is a token for a missing key. Tokens have the maximum time, which no record has.
    public static func isToken(_ sequencer: Sequencer) -> Bool { sequencer.time == .max }

    /// Starts tracking the key with the hash `key`. Call it when the read of a WATCH is admitted, so that writes queued
    /// behind the read are noticed.
    public mutating func track(_ key: UInt64, in owned: OwnedShard, for user: UserTag = .untagged) {
        let fresh = Watch(shard: owned.shard.id, epoch: owned.lowestEpoch)
        watches.update(key) { if !$0.covers(owned) { $0 = fresh } }
        watches.insert(fresh, for: key, as: user)
    }

    /// Returns the token for a key that a WATCH has found missing, creating it from `nonce` if necessary. The token for
    /// a key that is not tracked is never valid.
    public mutating func token(for key: UInt64, nonce: UInt64) -> Sequencer {
        if let token = watches[key]?.token { return token }
        let token = Sequencer(
            time: .max, counter: UInt32(nonce >> 32),
            node: NodeID(UInt32(truncatingIfNeeded: nonce)))
        watches.update(key) { $0.token = token }
        return token
    }

    /// Records that a write that may create the key was queued for the log entry `index`.
    public mutating func didQueueWrite(_ key: UInt64, at index: LogIndex) {
        watches.update(key) { $0.lastWrite = index }
    }

    public mutating func didCreate(_ key: UInt64) {
        guard !isEmpty else { return }
        watches.update(key) { $0.token = nil }
    }

    /// Whether the key has been missing since `token` was issued, and no pending write may create it.
    public func isValid(
        _ token: Sequencer, for key: UInt64, in owned: OwnedShard, isPending: (LogIndex) -> Bool
    ) -> Bool {
        guard let watch = watches[key] else { return false }
        return watch.token == token && watch.covers(owned) && !isPending(watch.lastWrite)
    }
}
