/// The unwritten data of a connection, in order. At most one batch is being written at a time, and
/// the rest waits for the next.
struct WriteQueue {
    /// The most buffers in one `writev`, which is far below the system's limit of 1,024.
    private static let batchCountMax = 256

    private(set) var pendingBytes = 0
    /// The size of the batch that is being written, including the bytes that the kernel has
    /// accepted.
    private(set) var bytesInFlight = 0
    private var waiting: [ArraySlice<UInt8>] = []

    var isEmpty: Bool { pendingBytes == 0 }

    /// Queues the part of `bytes` from `offset` on. Precondition: that part is not empty.
    mutating func append(_ bytes: consuming [UInt8], from offset: Int) {
        let rest = bytes[offset...]
        pendingBytes += rest.count
        waiting.append(rest)
    }

    /// Removes the next batch of buffers from the queue and returns it for writing. Returns nil if nothing is queued,
    /// or if the previous batch has not been ended with `finishBatch`.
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
