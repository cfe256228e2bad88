// What a connection says about itself, and its totals, as CLIENT LIST shows them.

import KVBase

struct ClientProfile {
    /// A name may be as long as a command, and usage reports and the slow log hold hundreds of them.
    private static let shortNameBytesMax = 128

    /// Set by `UsageRecorder.rename`, since usage is attributed to it.
    var name: Bytes = []
    var libraryName: Bytes = []
    var libraryVersion: Bytes = []
    /// A deferred command counts each time it runs.
    var commandCount: UInt64 = 0
    var receivedBytes: UInt64 = 0
    var sentBytes: UInt64 = 0
    var tableProbe = TableProbeDetector()

    var shortName: ArraySlice<UInt8> { name.prefix(Self.shortNameBytesMax) }
}
