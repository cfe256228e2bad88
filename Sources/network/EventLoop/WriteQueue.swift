// The unwritten bytes of a connection, handed to its socket in gathered batches.

/// Byte arrays in the order of writing. At most one batch is with the socket at a time; the rest waits
/// and goes along in the next.
struct WriteQueue {
    /// Buffers in one `writev`; far below the system's 1,024.
    private static let batchCountMax = 256

    private(set) var pendingBytes = 0
    /// Bytes of the batch that is with the socket, including those that the kernel has taken.
    private(set) var bytesInFlight = 0
    private var waiting: [ArraySlice<UInt8>] = []

    var isEmpty: Bool { pendingBytes == 0 }

    /// Queues `bytes` from `offset` on. Precondition: something is left there.
    mutating func append(_ bytes: consuming [UInt8], from offset: Int) {
        let rest = bytes[offset...]
        pendingBytes += rest.count
        waiting.append(rest)
    }

    /// The next batch, unless one is under way or nothing waits.
    mutating func startBatch() -> [ArraySlice<UInt8>]? {
        guard bytesInFlight == 0, !waiting.isEmpty else { return nil }
        let batch = Array(waiting.prefix(Self.batchCountMax))
        waiting.removeFirst(batch.count)
        bytesInFlight = batch.reduce(0) { $0 + $1.count }
        return batch
    }

    mutating func finishBatch() {
        pendingBytes -= bytesInFlight
        bytesInFlight = 0
    }
}
