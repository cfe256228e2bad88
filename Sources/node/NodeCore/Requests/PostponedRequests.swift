import KVBase
import ShardCore

/// The requests of one connection that wait, in order, until there is room for their responses. A later request for the
/// same key as a waiting request must wait behind it; requests for other keys proceed.
public struct PostponedRequests: Sendable {
    private typealias Request = (operation: Bytes, waiter: Waiter, key: UInt64)

    private var requests: [Request] = []
    /// The requests before this index are done, and are removed in batches.
    private var head = 0
    private static let slackMax = 1_024
    /// The number of waiting requests per key hash.
    private var keys: [UInt64: Int] = [:]
    private var operationBytes = 0
    /// The estimated memory overhead of one request, in bytes: its entries in `requests` and `keys`, and the
    /// allocator's overhead.
    private static let overheadBytes = 160

    public init() {}

    /// An estimate of the memory that the requests use.
    public var memoryBytes: Int { operationBytes + count * Self.overheadBytes }

    public var isEmpty: Bool { head == requests.count }
    public var count: Int { requests.count - head }

    /// Returns whether `operation` must wait because a request for the same key hash is waiting.
    public func precede(_ operation: ClientOperation) -> Bool {
        !isEmpty && keys[stableHash(operation.key)] != nil
    }

    public mutating func append(_ operation: ClientOperation, _ waiter: Waiter) {
        requests.append(admit(operation, waiter))
    }

    /// Inserts a request that arrived before all waiting requests for its key.
    public mutating func prepend(_ operation: Bytes, _ waiter: Waiter) {
        let request = operation.withUnsafeBytes { bytes in
            var reader = ByteReader(bytes)
            return (try? ClientOperation(from: &reader)).map { admit($0, waiter) }
        }
        guard let request else { return }
        if head == 0 {
            head = Self.slackMax / 2
            requests.insert(contentsOf: repeatElement(([], .noOne, 0), count: head), at: 0)
        }
        head -= 1
        requests[head] = request
    }

    private mutating func admit(_ operation: ClientOperation, _ waiter: Waiter) -> Request {
        let key = stableHash(operation.key)
        keys[key, default: 0] += 1
        operationBytes += operation.bytes.count
        var bytes = Bytes(operation.bytes)
        // When it is taken the leader may have changed, and the imported record may never have been logged.
        bytes[ClientOperation.flagsOffset] &= ~OperationFlags.previousImported.lowByte
        return (bytes, waiter, key)
    }

    public var first: (operation: Bytes, waiter: Waiter)? {
        isEmpty ? nil : (requests[head].operation, requests[head].waiter)
    }

    public mutating func removeFirst() {
        let key = requests[head].key
        if keys[key] == 1 { keys[key] = nil } else { keys[key]! -= 1 }
        operationBytes -= requests[head].operation.count
        requests[head].operation = []
        head += 1
        guard isEmpty || head > Self.slackMax else { return }
        requests.removeFirst(head)
        head = 0
    }
}
