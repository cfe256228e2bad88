import KVBase
import LeaderCommands
import ShardCore
import WireProtocol

/// The state of a blocking command such as BLPOP, which alternates between attempts to run and waits at the leader for
/// a write. A wait removes no element, so none is lost if the client leaves. A timeout is reported only while no
/// attempt is in flight.
struct BlockedCommand {
    private enum Phase {
        /// The current or next request tries to run the command.
        case attempting
        /// The current or next request is a `wait`, which registers the command at the leader.
        case registering
        /// The command is registered at the leader, and has no request in flight until it is woken.
        case asleep
    }

    let slot: UInt32
    /// The encoded reply to send if the command times out; nil until an attempt to run the command has found no
    /// element.
    private(set) var timeoutReply: Bytes?
    /// The reply slot of the command whose quota was charged with the bytes of the first attempt's program; nil until
    /// that attempt has found no element.
    private(set) var chargedSlot: UInt32?

    private let router: Router
    private let client: UInt32
    private let deadline: Instant
    private let since: UInt64
    private var phase = Phase.attempting

    /// Creates the state of a blocking command with the reply slot `slot`. A `timeout` of zero means no time limit.
    init(slot: UInt32, timeout: Nanoseconds, client: UInt32, _ router: Router) {
        (self.slot, self.client, self.router) = (slot, client, router)
        let isUnlimited = timeout == .zero || timeout >= Instant.distantFuture - router.now
        deadline = isUnlimited ? .distantFuture : router.now + timeout
        since = router.host.wallClock
    }

    /// Whether the command is only waiting for a write, with no attempt to run it in flight or due. It can then end
    /// without losing an element.
    var isWaiting: Bool { phase != .attempting }
    var isAsleep: Bool { phase == .asleep }
    var hasTimedOut: Bool { router.now >= deadline }

    mutating func didFindNothing(timeoutReply: Bytes, chargedSlot: UInt32) {
        self.timeoutReply = timeoutReply
        if self.chargedSlot == nil { self.chargedSlot = chargedSlot }
        phase = .registering
    }

    /// Marks the command's next program if it is a retry. Unless an attempt to run the command is due, also turns it
    /// into a `wait` request, which registers the command at the leader. Precondition: the command has not timed out.
    func prepare(
        _ program: inout Program, key: Bytes, in database: DatabaseID, at location: ShardLocation
    ) {
        program.isRetry = timeoutReply != nil && router.formatVersion >= .markedRetries
        guard isWaiting else { return }
        let duration = min(
            deadline - router.now, Nanoseconds(router.core.tuning.requestDeadline.count / 2))
        program.blocking = Program.Blocking(since: since, duration: duration)
        program.registration = router.waits.number(
            for: client, key: key, in: database, at: location, deadline: deadline, router.core.map)
    }

    /// Handles the leader's response to a `wait` request: the command sleeps, or is due for another
    /// attempt. Throws if the leader has refused to register the command. Any other failure leads to an attempt, which
    /// reports the error if it persists.
    mutating func receive(_ response: OperationResponse) throws(DatabaseError) {
        let result = response.error == nil ? try? ProgramResult(response.payload) : nil
        switch result?.ending {
        case .blocked:
            guard let node = router.answering?.node else { return }
            phase = .asleep
            router.waits.didRegister(client, at: node, router.core.map)
        case .failed(let error): throw error
        default: phase = .attempting
        }
    }

    /// Checks whether the router's registry of waits has woken the sleeping command. If so, returns true, and the
    /// command's next request is an attempt after a write, or otherwise a new registration at the leader.
    mutating func wake() -> Bool {
        guard let cause = router.waits.cause(of: client) else { return false }
        phase = cause == .written ? .attempting : .registering
        return true
    }

    /// Cancels the command's registered wait, if any. Call this when the command is answered or dropped.
    func end() { router.waits.cancel(client, router.core.map) }
}
