// Finds a command by name, ignoring ASCII case. Runs for every request, so it avoids `Dictionary`'s SipHash and allocations.

import KVBase
import RedisCommands

/// A hash table of command names, with linear probing. Clients cannot insert, so probe sequences stay short.
struct CommandIndex: Sendable {
    static let nameBytesMax = 24
    private static let bucketBits = 10
    private static let bucketCount = 1 << bucketBits

    /// A command name in lower case, packed into integers.
    private struct Key: Equatable {
        private var low: UInt64 = 0
        private var high: UInt128 = 0
        /// The length of the name, which distinguishes names that differ in leading zero bytes.
        private let count: Int

        init(_ name: UnsafeRawBufferPointer) {
            count = name.count
            for byte in name {
                high = high &<< 8 | UInt128(low &>> 56)
                low = low &<< 8 | UInt64(byte &- UInt8(ascii: "A") < 26 ? byte | 0x20 : byte)
            }
        }

        /// The first bucket to probe, by Fibonacci hashing.
        var bucket: Int { Int((low &* 0x9E37_79B9_7F4A_7C15) >> (64 - CommandIndex.bucketBits)) }
    }

    private var buckets = [(key: Key, id: CommandID)?](repeating: nil, count: bucketCount)

    init(_ ids: [CommandID]) {
        precondition(ids.count <= Self.bucketCount / 2)
        for id in ids {
            let key = Bytes(id.spec.name.utf8).withUnsafeBytes { Key($0) }
            buckets[position(of: key)] = (key, id)
        }
    }

    subscript(name: UnsafeRawBufferPointer) -> CommandID? {
        name.count <= Self.nameBytesMax ? buckets[position(of: Key(name))]?.id : nil
    }

    /// Returns the index of the bucket that contains `key`, or of the empty bucket where `key` would be inserted.
    private func position(of key: Key) -> Int {
        var position = key.bucket
        while let entry = buckets[position], entry.key != key {
            position = (position + 1) % Self.bucketCount
        }
        return position
    }
}
