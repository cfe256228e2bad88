// What a client may use before it authenticates.

import KVBase

struct LoginAllowance {
    static let bytesMax = 16 << 10
    static let commandsMax = 128
    /// Time to log in before a full router may give the slot to another client.
    static let gracePeriod = Nanoseconds.seconds(1)
    /// A read of this size holds a health check and little else.
    private static let healthCheckBytesMax = 64

    private(set) var receivedBytes = 0
    private var lastReadBytes = 0
    private var commands = 0
    /// Summed from timer ticks, so that a stall of the router does not count against its clients.
    private var waited = Nanoseconds.zero

    mutating func countRead(of byteCount: Int) {
        receivedBytes += byteCount
        lastReadBytes = byteCount
    }

    /// False if the command is one too many.
    mutating func admitCommand() -> Bool {
        commands += 1
        return commands <= Self.commandsMax
    }

    /// To be checked after the commands of a read have run: a successful AUTH may precede a large pipeline.
    func isExceeded(announcedBytes: Int) -> Bool {
        commands > Self.commandsMax || max(receivedBytes, announcedBytes) > Self.bytesMax
    }

    /// Load balancers may poll KV.READY on one connection indefinitely, without a password.
    mutating func countHealthCheck() {
        if lastReadBytes <= Self.healthCheckBytesMax { self = LoginAllowance() }
    }

    /// False once the client has had more than `timeout`.
    mutating func wait(_ interval: Nanoseconds, timeout: Nanoseconds) -> Bool {
        waited = waited + interval
        return waited <= timeout
    }
}
