// Clocks and random seeds: from the operating system, or from a simulator.

import Glibc
import KVBase
import Synchronization

/// The source of clocks and random seeds for the calling thread: the operating system or, in a simulation, a
/// `VirtualHost`.
public enum Host {
    public enum Clock: Sendable {
        /// Monotonic; stops while the machine is suspended.
        case running
        /// Monotonic; includes the time for which the machine was suspended.
        case boot
        /// The time since 1970, which may jump.
        case wall
    }

    /// Whether any simulation has run in this process. It stays false in a daemon, which thereby
    /// avoids the thread-local lookup.
    private static let isSimulating = Atomic(false)
    /// The simulated host of each thread. Tests run several simulations in parallel.
    private static let hosts = ThreadLocal<any VirtualHost>()

    /// The simulated process that the calling thread is running; nil in production.
    public static var virtual: (any VirtualHost)? {
        guard isSimulating.load(ordering: .relaxed) else { return nil }
        return hosts.current
    }

    /// Runs `body` as part of a simulated process. Calls may nest.
    public static func run<Value, Failure: Error>(
        on host: any VirtualHost, _ body: () throws(Failure) -> Value
    ) throws(Failure) -> Value {
        if !isSimulating.load(ordering: .relaxed) { isSimulating.store(true, ordering: .relaxed) }
        return try hosts.bind(host, during: body)
    }

    public static func nanoseconds(on clock: Clock) -> UInt64 {
        if let virtual { return virtual.nanoseconds(on: clock) }
        let id =
            switch clock {
            case .running: CLOCK_MONOTONIC
            case .boot: CLOCK_BOOTTIME
            case .wall: CLOCK_REALTIME
            }
        return Instant(systemClock: id).nanoseconds
    }

    /// A random seed or identifier, never 0. Not for secrets: a simulator makes it predictable.
    public static func randomSeed() -> UInt64 {
        max(1, virtual?.randomSeed() ?? .random(in: 1 ... .max))
    }
}

extension Instant {
    /// Reads a clock of the operating system, even in a simulation.
    public init(systemClock id: clockid_t) {
        var time = timespec()
        clock_gettime(id, &time)
        self.init(nanoseconds: UInt64(time.tv_sec) * 1_000_000_000 + UInt64(time.tv_nsec))
    }

    /// The current time on the monotonic clock that stops while the machine is suspended. It cannot
    /// be compared with instants of other clocks.
    public static var monotonic: Instant { Instant(nanoseconds: Host.nanoseconds(on: .running)) }
}
