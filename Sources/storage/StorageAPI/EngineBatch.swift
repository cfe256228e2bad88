// Changes for an engine, encoded into one flat buffer that is reused from batch to batch.

import KVBase

/// One change, whose bytes point into the batch.
public enum EngineOperation {
    case put(key: UnsafeRawBufferPointer, value: UnsafeRawBufferPointer)
    case delete(key: UnsafeRawBufferPointer)
    /// Deletes every key with `from <= key < to`.
    case deleteRange(from: UnsafeRawBufferPointer, to: UnsafeRawBufferPointer)
}

/// An atomic set of changes in order: a later change of the same key wins.
///
/// Layout of one operation: length of the first string, length of the second (4 bytes each, host order; the
/// buffer never leaves the process), kind (1 byte), the two strings.
public struct EngineBatch: Sendable {
    private enum Kind: UInt8 {
        case put, delete, deleteRange
    }

    private static let headBytes = 9

    private var bytes: Bytes = []
    /// The offset in `bytes` at which this batch's operations begin. The bytes before it are earlier batches that
    /// `retainOperations` has kept.
    private var start = 0
    public private(set) var count = 0

    public init() {}

    /// The size of the encoded operations.
    public var byteCount: Int { bytes.count - start }
    public var isEmpty: Bool { count == 0 }

    /// Adds a put. Keys must not be empty, in this or any other operation.
    public mutating func put(key: UnsafeRawBufferPointer, value: UnsafeRawBufferPointer) {
        precondition(!key.isEmpty)
        appendHead(.put, key.count, value.count)
        bytes.append(contentsOf: key)
        bytes.append(contentsOf: value)
    }

    /// Adds a put whose value is `header` followed by `value`.
    public mutating func put(
        key: UnsafeRawBufferPointer, header: UnsafeRawBufferPointer, value: UnsafeRawBufferPointer
    ) {
        precondition(!key.isEmpty)
        appendHead(.put, key.count, header.count + value.count)
        bytes.append(contentsOf: key)
        bytes.append(contentsOf: header)
        bytes.append(contentsOf: value)
    }

    public mutating func delete(key: UnsafeRawBufferPointer) {
        precondition(!key.isEmpty)
        appendHead(.delete, key.count, 0)
        bytes.append(contentsOf: key)
    }

    /// Deletes every key with `from <= key < to`; nothing when `from >= to`.
    public mutating func deleteRange(from: UnsafeRawBufferPointer, to: UnsafeRawBufferPointer) {
        guard compareBytes(from, to) < 0 else { return }
        appendHead(.deleteRange, from.count, to.count)
        bytes.append(contentsOf: from)
        bytes.append(contentsOf: to)
    }

    /// Calls `body` with the value of the put that was added when `byteCount` was `index`.
    public func withValue<R>(ofPutAt index: Int, _ body: (UnsafeRawBufferPointer) -> R) -> R {
        bytes.withUnsafeBytes { buffer in
            guard case .put(_, let value) = Self.operation(in: buffer, at: start + index).0 else {
                preconditionFailure(
                    "internal error: the write batch has no put at position \(index)")
            }
            return body(value)
        }
    }

    /// Truncates the batch to an earlier number of operations and bytes.
    public mutating func cut(toCount count: Int, byteCount: Int) {
        precondition(count <= self.count && byteCount <= self.byteCount)
        bytes.removeLast(self.byteCount - byteCount)
        self.count = count
    }

    /// Empties the batch and keeps its buffer.
    public mutating func removeAll() {
        bytes.removeLast(byteCount)
        count = 0
    }

    // MARK: Keeping

    /// Empties the batch, but leaves its operations in the buffer, so that another thread can read them without a copy
    /// after `removeRetained`. Returns their offset in the buffer.
    public mutating func retainOperations() -> Int {
        defer { (start, count) = (bytes.count, 0) }
        return start
    }

    /// The size of the earlier batches that `retainOperations` has kept in the buffer.
    public var retainedByteCount: Int { start }

    /// Empties the batch, and returns the earlier batches that `retainOperations` has kept. Later batches use a new
    /// buffer.
    public mutating func removeRetained() -> RetainedBatches {
        removeAll()
        let kept = RetainedBatches(bytes: bytes)
        bytes = []
        // Reserve twice the last size, since growing the buffer would copy it.
        bytes.reserveCapacity(2 * kept.byteCount)
        start = 0
        return kept
    }

    /// Calls `body` with each operation, in the order in which they were added.
    public func forEachOperation(_ body: (EngineOperation) -> Void) {
        bytes.withUnsafeBytes { buffer in
            var offset = start
            while offset < buffer.count {
                let (operation, next) = Self.operation(in: buffer, at: offset)
                body(operation)
                offset = next
            }
        }
    }

    fileprivate static func operation(
        in buffer: UnsafeRawBufferPointer, at offset: Int
    ) -> (EngineOperation, next: Int) {
        let first = Int(buffer.loadUnaligned(fromByteOffset: offset, as: UInt32.self))
        let second = Int(buffer.loadUnaligned(fromByteOffset: offset + 4, as: UInt32.self))
        let middle = offset + headBytes + first
        let a = UnsafeRawBufferPointer(rebasing: buffer[offset + headBytes..<middle])
        let b = UnsafeRawBufferPointer(rebasing: buffer[middle..<middle + second])
        return switch buffer[offset + 8] {
        case Kind.put.rawValue: (.put(key: a, value: b), middle + second)
        case Kind.delete.rawValue: (.delete(key: a), middle + second)
        default: (.deleteRange(from: a, to: b), middle + second)
        }
    }

    private mutating func appendHead(_ kind: Kind, _ first: Int, _ second: Int) {
        withUnsafeBytes(of: (UInt32(first), UInt32(second), kind.rawValue)) {
            bytes.append(contentsOf: $0)
        }
        count += 1
    }
}

/// Batches that an engine has applied, concatenated in one buffer.
public struct RetainedBatches: Sendable {
    fileprivate let bytes: Bytes

    public var byteCount: Int { bytes.count }

    /// Calls `body` with the operation at offset `index`. Precondition: one begins there.
    public func withOperation<R>(at index: Int, _ body: (EngineOperation) -> R) -> R {
        bytes.withUnsafeBytes { body(EngineBatch.operation(in: $0, at: index).0) }
    }
}
