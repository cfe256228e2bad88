// The settings of the router that `Router` and its sessions use.

import KVBase

public struct RouterSettings: Sendable {
    public var name = ""
    /// Stale reads prefer the replicas in this zone.
    public var zone = ""
    public var clientsMax = 10_000
    public var loginTimeout = Nanoseconds.seconds(10)
    /// The limit on the bytes of all clients' buffered commands, such as incomplete ones and those queued after MULTI.
    public var inputBytesMax = 512 << 20
    /// The memory budget for the commands and replies of all clients, in bytes. It is not reloaded.
    var budgetBytes = 512 << 20
    /// Whether slow requests are recorded without their keys.
    public var redactsKeys = false
    public var password: Bytes?
    /// Whether clients on other hosts may go without credentials wherever local ones may.
    public var isOpenToOtherHosts = false
    /// Whether clients other than trusted proxies must use TLS.
    public var takesOnlyTLS = false
    public var tuning = RouterTuning()
    /// The latency above which a command is logged as slow; zero disables the slow log.
    public var slowRequest = Nanoseconds.zero

    public init() {}

    /// Divides the memory that the process may use. The budget gets half. The rest is for the requests that wait for
    /// nodes, for caches, and for the copies that exist within a turn. `isShared` means that `memoryBytes` is the whole
    /// machine's, which other daemons use too.
    public mutating func limitMemory(to memoryBytes: UInt64, isShared: Bool) {
        let half = Int(clamping: memoryBytes / 2)
        budgetBytes = isShared ? min(half, RouterMemory.sharedBytesMax) : half
        tuning.pendingBytesMax = min(
            tuning.pendingBytesMax, max(half / 8, Limits.frameBytesMax))
    }
}
