// A command such as BLPOP, from its first attempt to its reply.

import KVBase
import LeaderCommands

/// The state of a blocking command, whose attempts alternate with waits at the leader. A wait removes no element, so
/// none is lost if the client leaves. A timeout is reported only while no attempt is in flight.
struct BlockedCommand {
    let slot: UInt32
    let deadline: Instant
    /// The reply for a timeout; nil until an attempt has found nothing.
    private(set) var timeoutReply: Bytes?
    /// The next or current program is a wait.
    private(set) var isWaiting = false
    private let since: UInt64

    /// A `timeout` of zero is no limit.
    init(slot: UInt32, timeout: Nanoseconds, now: Instant, wallClock: UInt64) {
        self.slot = slot
        let isUnlimited = timeout == .zero || timeout >= Instant.distantFuture - now
        deadline = isUnlimited ? .distantFuture : now + timeout
        since = wallClock
    }

    mutating func didFindNothing(timeoutReply: Bytes) {
        self.timeoutReply = timeoutReply
        isWaiting = true
    }

    mutating func wake() { isWaiting = false }

    /// Returns the next wait, or nil if an attempt is due. Precondition: the deadline has not passed.
    func wait(now: Instant, requestDeadline: Nanoseconds) -> Program.Blocking? {
        guard isWaiting else { return nil }
        return Program.Blocking(
            since: since, duration: min(deadline - now, Nanoseconds(requestDeadline.count / 2)))
    }
}
