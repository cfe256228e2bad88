// What a connection says about itself, and its totals, as CLIENT LIST shows them.

import KVBase

struct ClientProfile {
    /// The maximum number of bytes of a client name that usage reports and the slow log retain. They hold hundreds of
    /// names, and a name may be as long as a command.
    private static let shortNameBytesMax = 128

    /// The name from CLIENT SETNAME. Only `UsageRecorder.rename` may set it, since usage is attributed to it.
    var name: Bytes = []
    var libraryName: Bytes = []
    var libraryVersion: Bytes = []
    /// The number of commands received. A deferred command counts again each time it runs.
    var commandCount: UInt64 = 0
    var receivedBytes: UInt64 = 0
    var sentBytes: UInt64 = 0

    var shortName: ArraySlice<UInt8> { name.prefix(Self.shortNameBytesMax) }
}
