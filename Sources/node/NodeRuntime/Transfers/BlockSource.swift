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

/// Answers a replica's pulls and receives its notices, for one kind of bulk transfer. Called on the event loop.
protocol TransferEndpoint: AnyObject {
    /// Opens an engine view from which the encoded `query` will be answered. A thrown error is sent to `requester`.
    func open(_ query: Bytes, for requester: NodeID) throws(DatabaseError) -> any BlockSource
    func receive(notice: Bytes, from sender: NodeID) throws(DatabaseError)
}

protocol BlockSource: Sendable {
    /// Writes a pull's records to `writer`, releases the engine view, and returns an encoded summary for the puller.
    /// Called at most once, off the event loop.
    func read(into writer: BlockWriter) throws(DatabaseError) -> Bytes
}

/// The complete response to a pull, which is one request for records in a bulk transfer.
struct Pulled: Sendable {
    var blocks: [RecordBlock]
    var summary: Bytes
    /// The `copy.rate` of the node that served the pull.
    var sourceLimit: PeerLimit

    /// The bytes of keys and values.
    var byteCount: Int { blocks.reduce(0) { $0 + $1.byteCount } }
}

/// Packs the records of one pull into blocks, and passes each block to `emit` as soon as it is full.
final class BlockWriter {
    /// The time limit for reading one pull. Other pulls wait for the thread, and point reads on a slow disk take long
    /// to add up to `bytesMax`.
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

    /// Whether the pull has reached its size or time limit, so the source should stop. Records appended afterwards are
    /// still sent.
    var isFull: Bool { byteCount >= bytesMax || isLate }

    /// Appends a record, or a deletion if `value` is nil. Keys must ascend.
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

    /// Cancels the task; no callback follows. If a cancelled ingestion is still writing its slice, later writes to the
    /// engine take precedence over the slice's records.
    func cancel() {
        isCancelled = true
        permit?.revoke()
    }
}
