/// One change: a value, or that the key was deleted. Its memory belongs to a `RecordMemory`.
///
/// Layout: sequence number, length of the key, length of the value (4 bytes each), key, value.
struct RecentRecord: @unchecked Sendable {
    private static let headBytes = 12
    private static let isDeletion = UInt32.max

    let address: UnsafeRawPointer

    /// The change's sequence number within its memtable. A later change has a higher number.
    var order: UInt32 { address.load(as: UInt32.self) }

    var key: UnsafeRawBufferPointer {
        UnsafeRawBufferPointer(start: address + Self.headBytes, count: keyCount)
    }

    /// The new value; nil if the key was deleted.
    var value: UnsafeRawBufferPointer? {
        let count = address.load(fromByteOffset: 8, as: UInt32.self)
        guard count != Self.isDeletion else { return nil }
        return UnsafeRawBufferPointer(
            start: address + Self.headBytes + keyCount, count: Int(count))
    }

    var byteCount: Int { keyCount + (value?.count ?? 0) }

    private var keyCount: Int { Int(address.load(fromByteOffset: 4, as: UInt32.self)) }

    init(
        order: UInt32, key: UnsafeRawBufferPointer, value: UnsafeRawBufferPointer?,
        in memory: inout RecordMemory
    ) {
        let destination = memory.allocate(Self.headBytes + key.count + (value?.count ?? 0))
        destination.storeBytes(of: order, as: UInt32.self)
        destination.storeBytes(of: UInt32(key.count), toByteOffset: 4, as: UInt32.self)
        destination.storeBytes(
            of: value.map { UInt32($0.count) } ?? Self.isDeletion, toByteOffset: 8,
            as: UInt32.self)
        (destination + Self.headBytes).copyMemory(from: key.baseAddress!, byteCount: key.count)
        if let value, let bytes = value.baseAddress {
            (destination + Self.headBytes + key.count).copyMemory(
                from: bytes, byteCount: value.count)
        }
        address = UnsafeRawPointer(destination)
    }
}

/// An arena whose memory never moves. Any holder of its segments may read them.
struct RecordMemory {
    final class Segment: @unchecked Sendable {
        let start: UnsafeMutableRawPointer

        init(byteCount: Int) {
            start = .allocate(byteCount: byteCount, alignment: 16)
        }

        deinit { start.deallocate() }
    }

    private static let segmentBytes = 256 << 10

    private(set) var segments: [Segment] = []
    /// The number of bytes allocated so far.
    private(set) var byteCount = 0
    private var next: UnsafeMutableRawPointer?
    private var left = 0

    mutating func allocate(_ count: Int) -> UnsafeMutableRawPointer {
        let rounded = (count + 3) & ~3
        byteCount += rounded
        if rounded > left {
            // A large record gets its own segment, and the current segment stays in use.
            let isLarge = rounded > Self.segmentBytes / 4
            let segment = Segment(byteCount: isLarge ? rounded : Self.segmentBytes)
            segments.append(segment)
            if isLarge { return segment.start }
            next = segment.start
            left = Self.segmentBytes
        }
        defer {
            next! += rounded
            left -= rounded
        }
        return next!
    }
}
