/// Changes in key order, as a store writes them. The bytes are valid until the next move.
public protocol ChangeCursor: AnyObject {
    /// Whether the cursor is at a change, which all other members require.
    var isValid: Bool { get }
    var key: UnsafeRawBufferPointer { get }
    /// The new value; nil if the key is deleted.
    var value: UnsafeRawBufferPointer? { get }
    /// Whether the current key is covered by a newer range deletion that is written with these changes, so that the
    /// current change need not be written.
    var isInDeletedRange: Bool { get }
    func next()
}

/// Iterates over the records of a slice under their storage keys, skipping those that a merge has
/// dropped.
public final class SliceCursor: ChangeCursor {
    @exclusivity(unchecked) public private(set) var isValid = true
    @exclusivity(unchecked) public private(set) var key = UnsafeRawBufferPointer(
        start: nil, count: 0)
    @exclusivity(unchecked) public private(set) var value: UnsafeRawBufferPointer?
    public var isInDeletedRange: Bool { false }
    /// The index of the current record among all records of the slice.
    @exclusivity(unchecked) private(set) var ordinal = -1

    private let prefixCount: Int
    /// The prefix, followed by the current key.
    private let keyBuffer: UnsafeMutableRawBufferPointer
    /// A copy of the current block, since an array exposes its bytes only inside a closure.
    private let blockBuffer: UnsafeMutableRawBufferPointer
    @exclusivity(unchecked) private var unread = 0..<0
    @exclusivity(unchecked) private var blocks: ArraySlice<RecordBlock>
    @exclusivity(unchecked) private var dropped: ArraySlice<Int>

    public init(_ slice: Slice) {
        let largest = slice.blocks.reduce(1) { max($0, $1.bytes.count) }
        prefixCount = slice.prefix.count
        keyBuffer = .allocate(byteCount: slice.prefix.count + largest, alignment: 16)
        blockBuffer = .allocate(byteCount: largest, alignment: 16)
        blocks = slice.blocks[...]
        dropped = slice.dropped[...]
        keyBuffer.copyBytes(from: slice.prefix)
        next()
    }

    deinit {
        keyBuffer.deallocate()
        blockBuffer.deallocate()
    }

    public func next() {
        step()
        while dropped.first == ordinal {
            dropped.removeFirst()
            step()
        }
    }

    private func step() {
        ordinal += 1
        if unread.isEmpty {
            guard let block = blocks.popFirst() else {
                isValid = false
                return
            }
            block.bytes.withUnsafeBytes { blockBuffer.copyMemory(from: $0) }
            unread = block.bytes.indices
        }
        let record = RecordBlock.record(
            in: UnsafeRawBufferPointer(blockBuffer), at: unread.lowerBound)
        unread = record.end..<unread.upperBound
        UnsafeMutableRawBufferPointer(rebasing: keyBuffer[prefixCount...])
            .copyMemory(from: record.key)
        key = UnsafeRawBufferPointer(
            start: keyBuffer.baseAddress, count: prefixCount + record.key.count)
        value = record.value
    }
}
