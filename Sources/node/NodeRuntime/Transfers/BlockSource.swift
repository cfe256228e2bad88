// The interface between bulk transfers and the protocols that use them.

import KVBase
import NodeCore
import StorageAPI
import Threads

/// What a transfer copies. The raw values are on the wire, so never renumber them.
enum TransferKind: UInt8 {
    /// A shard that is moved or restored.
    case shard = 0
    /// All records of a group.
    case replica = 1
}

/// A replica's side of one kind of transfer. Called on the loop.
protocol TransferEndpoint: AnyObject {
    /// Takes the view that answers a pull. An error goes back to the puller.
    func open(_ query: Bytes, for requester: NodeID) throws(DatabaseError) -> any BlockSource
    func receive(notice: Bytes, from sender: NodeID) throws(DatabaseError)
}

protocol BlockSource: Sendable {
    /// Returns a summary for the puller, and releases the view. Called at most once, off the loop.
    func read(into writer: BlockWriter) throws(DatabaseError) -> Bytes
}

/// The complete answer to a pull.
struct Pulled: Sendable {
    var blocks: [RecordBlock]
    var summary: Bytes
    /// The load of the source's disk.
    var load: PeerLoad

    /// The bytes of keys and values.
    var byteCount: Int { blocks.reduce(0) { $0 + $1.byteCount } }
}

/// Packs the records of one pull into blocks, and hands each over as soon as it is full.
final class BlockWriter {
    /// Other pulls wait for the thread, and point reads on a slow disk take long to add up to `bytesMax`.
    private static let readTimeMax = Nanoseconds.seconds(1)
    private static let recordsPerClockCheck = 32

    private let deadline = Instant.monotonic + BlockWriter.readTimeMax
    @exclusivity(unchecked) private var recordCount = 0
    @exclusivity(unchecked) private var isLate = false
    private let bytesMax: Int
    private let emit: (RecordBlock) -> Void
    @exclusivity(unchecked) private var block = RecordBlock()
    /// The bytes that were appended or skipped.
    @exclusivity(unchecked) private(set) var byteCount = 0

    init(bytesMax: Int, emit: @escaping (RecordBlock) -> Void) {
        self.bytesMax = bytesMax
        self.emit = emit
    }

    /// The source should stop. Further records are still sent.
    var isFull: Bool { byteCount >= bytesMax || isLate }

    /// Keys must ascend. A nil value deletes the key.
    func append(key: UnsafeRawBufferPointer, value: UnsafeRawBufferPointer?) {
        block.append(key: key, value: value)
        pass(bytes: key.count + (value?.count ?? 0))
        if block.byteCount >= RecordBlock.bytesTarget { flush() }
    }

    /// Counts bytes that were read but are not sent, so that a pull's work stays bounded.
    func pass(bytes: Int) {
        byteCount += bytes
        recordCount += 1
        if recordCount.isMultiple(of: Self.recordsPerClockCheck) {
            isLate = Instant.monotonic > deadline
        }
    }

    func flush() {
        if !block.isEmpty { emit(exchange(&block, with: RecordBlock())) }
    }
}

/// A pull or an ingestion in progress. Releasing it does not cancel it.
final class TransferTask {
    private(set) var isCancelled = false
    private let permit: IngestPermit?

    init(permit: IngestPermit? = nil) { self.permit = permit }

    /// No callback follows. A slice that is still written ends up below every later batch.
    func cancel() {
        isCancelled = true
        permit?.revoke()
    }
}
