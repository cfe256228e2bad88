import KVBase

/// Computes `stableHash` of up to four inputs at once. This is faster, because each step of one hash depends on the
/// previous step, while the CPU can overlap the steps of different hashes.
struct StableHashBatch: Sendable {
    private static let basis: UInt64 = 0xCBF2_9CE4_8422_2325
    private static let prime: UInt64 = 0x100_0000_01B3

    /// The inputs, one after the other.
    private var bytes: Bytes = []
    private var starts = SIMD4<Int>()
    private var lengths = SIMD4<Int>()
    private var count = 0

    /// Whether to batch an input of this size. A shorter one gains less than copying it costs; the maximum limits
    /// memory.
    static func isWorthwhile(byteCount: Int) -> Bool { byteCount >= 256 && byteCount <= 128 << 10 }

    var isFull: Bool { count == starts.scalarCount }

    /// Copies an input into the batch. Precondition: the batch is not full.
    mutating func append(_ input: UnsafeRawBufferPointer) {
        starts[count] = bytes.count
        lengths[count] = input.count
        count += 1
        bytes += input
    }

    /// Returns the hashes in the order of the inputs, and empties the batch.
    mutating func takeHashes() -> SIMD4<UInt64> {
        let result = bytes.withUnsafeBytes { hashes(in: $0) }
        bytes.removeAll(keepingCapacity: true)
        count = 0
        return result
    }

    private func hashes(in bytes: UnsafeRawBufferPointer) -> SIMD4<UInt64> {
        func begin(_ input: Int) -> UInt64 { Self.basis ^ UInt64(lengths[input]) }
        func step(_ hash: UInt64, at offset: Int) -> UInt64 {
            let word = bytes.loadUnaligned(fromByteOffset: offset, as: UInt64.self).littleEndian
            return SeededRandom.mix((hash ^ word) &* Self.prime)
        }
        let common = isFull ? lengths.min() / 8 * 8 : 0
        // Scalars, because baseline vector instructions do not multiply 64 bits.
        var lanes = (begin(0), begin(1), begin(2), begin(3))
        for offset in stride(from: 0, to: common, by: 8) {
            lanes.0 = step(lanes.0, at: starts[0] &+ offset)
            lanes.1 = step(lanes.1, at: starts[1] &+ offset)
            lanes.2 = step(lanes.2, at: starts[2] &+ offset)
            lanes.3 = step(lanes.3, at: starts[3] &+ offset)
        }
        var hashes = SIMD4(lanes.0, lanes.1, lanes.2, lanes.3)
        for input in 0..<count {
            let end = starts[input] + lengths[input]
            var (hash, offset) = (hashes[input], starts[input] + common)
            while offset + 8 <= end {
                hash = step(hash, at: offset)
                offset += 8
            }
            var tail: UInt64 = 0
            for index in (offset..<end).reversed() { tail = tail << 8 | UInt64(bytes[index]) }
            hashes[input] = SeededRandom.mix((hash ^ tail) &* Self.prime)
        }
        return hashes
    }
}
