// What a client may use before it authenticates.

import KVBase

struct LoginAllowance {
    static let bytesMax = 16 << 10
    static let commandsMax = 128
    /// The time that a client has to log in before a router at its connection limit may close it for another client.
    static let gracePeriod = Nanoseconds.seconds(1)
    /// The largest socket read, in bytes, that counts as a health check with little else in it.
    private static let healthCheckBytesMax = 64

    private(set) var receivedBytes = 0
    private var lastReadBytes = 0
    private var commands = 0
    /// The time without a login, summed from timer ticks so that a stall of the router does not count against the client.
    private var waited = Nanoseconds.zero

    mutating func countRead(of byteCount: Int) {
        receivedBytes += byteCount
        lastReadBytes = byteCount
    }

    /// Counts a command before the login. Returns false if it exceeds the limit.
    mutating func admitCommand() -> Bool {
        commands += 1
        return commands <= Self.commandsMax
    }

    /// Whether the client has sent more commands or bytes than are allowed before a login. `announcedBytes` is the
    /// declared size of its unfinished command. Call it after running the commands of a socket read, since AUTH may
    /// precede a large pipeline.
    func isExceeded(announcedBytes: Int) -> Bool {
        commands > Self.commandsMax || max(receivedBytes, announcedBytes) > Self.bytesMax
    }

    /// Records a KV.READY, which load balancers may poll without a login. Resets the allowance if the last socket read
    /// was at most `healthCheckBytesMax`.
    mutating func countHealthCheck() {
        if lastReadBytes <= Self.healthCheckBytesMax { self = LoginAllowance() }
    }

    /// Adds `interval` to the time without a login. Returns false once that exceeds `timeout`.
    mutating func wait(_ interval: Nanoseconds, timeout: Nanoseconds) -> Bool {
        waited = waited + interval
        return waited <= timeout
    }
}
