import KVBase
import LeaderCommands
import ShardCore
import WireProtocol

/// The state of a blocking command such as BLPOP, which alternates between attempts to run and waits at the leader for
/// a write. A wait removes no element, so none is lost if the client leaves. A timeout is reported only while no
/// attempt is in flight.
struct BlockedCommand {
    private enum Phase {
        /// The current or next request attempts the command.
        case attempting
        /// The current or next request is a `wait`, which the leader holds.
        case waiting
        /// The current or next request is a `wait`, which registers the command at the leader.
        case registering
        /// The command is registered, and has no request.
        case asleep
    }

    let slot: UInt32
    /// The reply for a timeout; nil until an attempt has found nothing.
    private(set) var timeoutReply: Bytes?
    /// The slot that was charged with the first attempt's program, once that has found nothing.
    private(set) var chargedSlot: UInt32?

    private let router: Router
    private let client: UInt32
    private let deadline: Instant
    private let since: UInt64
    private var phase = Phase.attempting

    /// A `timeout` of zero is no limit.
    init(slot: UInt32, timeout: Nanoseconds, client: UInt32, _ router: Router) {
        (self.slot, self.client, self.router) = (slot, client, router)
        let isUnlimited = timeout == .zero || timeout >= Instant.distantFuture - router.now
        deadline = isUnlimited ? .distantFuture : router.now + timeout
        since = router.host.wallClock
    }

    /// Whether no attempt is in flight or due, so that the command can end without losing an element.
    var isWaiting: Bool { phase != .attempting }
    var isAsleep: Bool { phase == .asleep }
    var hasTimedOut: Bool { router.now >= deadline }

    mutating func didFindNothing(timeoutReply: Bytes, chargedSlot: UInt32) {
        self.timeoutReply = timeoutReply
        if self.chargedSlot == nil { self.chargedSlot = chargedSlot }
        beginWait()
    }

    private mutating func beginWait() {
        phase = router.formatVersion >= .registeredWaits ? .registering : .waiting
    }

    /// Turns the command's next program into a `wait`, unless an attempt is due. Precondition: it has not timed out.
    func prepare(
        _ program: inout Program, key: Bytes, in database: DatabaseID, at location: ShardLocation
    ) {
        guard isWaiting else { return }
        // A held wait must end before its request does.
        let held = min(
            deadline - router.now, Nanoseconds(router.core.tuning.requestDeadline.count / 2))
        program.blocking = Program.Blocking(since: since, duration: held)
        guard phase == .registering else { return }
        program.registration = router.waits.number(
            for: client, key: key, in: database, at: location, deadline: deadline, router.core.map)
    }

    /// Handles the response to a `wait`, and throws if the leader has refused to register the command. After any other
    /// failure the command is attempted, which reports an error that persists.
    mutating func receive(_ response: OperationResponse) throws(DatabaseError) {
        let result = response.error == nil ? try? ProgramResult(response.payload) : nil
        switch result?.ending {
        case .blocked where phase == .waiting: beginWait()
        case .blocked:
            guard let node = router.answering?.node else { return }
            phase = .asleep
            router.waits.didRegister(client, at: node, router.core.map)
        case .failed(let error): throw error
        default: phase = .attempting
        }
    }

    /// Ends the sleep if the registry has woken the command, and returns whether it has.
    mutating func wake() -> Bool {
        guard let cause = router.waits.cause(of: client) else { return false }
        phase = cause == .written ? .attempting : .registering
        return true
    }

    /// Call when the command is answered or dropped.
    func end() { router.waits.cancel(client, router.core.map) }
}
