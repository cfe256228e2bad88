import KVBase
import LeaderCommands

/// The state of a blocking command such as BLPOP, which alternates between attempts to run and waits at the leader for
/// a write. A wait removes no element, so none is lost if the client leaves. A timeout is reported only while no
/// attempt is in flight.
struct BlockedCommand {
    let slot: UInt32
    let deadline: Instant
    /// The reply for a timeout; nil until an attempt has found nothing.
    private(set) var timeoutReply: Bytes?
    /// Whether the current or next request to the leader only waits for a write, instead of attempting the command.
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

    /// Returns the parameters of the next wait at the leader, which lasts at most half of `requestDeadline`; nil if the
    /// command must be attempted instead. Precondition: `deadline` has not passed.
    func wait(now: Instant, requestDeadline: Nanoseconds) -> Program.Blocking? {
        guard isWaiting else { return nil }
        return Program.Blocking(
            since: since, duration: min(deadline - now, Nanoseconds(requestDeadline.count / 2)))
    }
}
