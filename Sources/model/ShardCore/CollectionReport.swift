// The result of a replica's structural check of the collections in a shard.

import KVBase

public struct CollectionReport: Hashable, Sendable {
    public struct DamagedKey: Hashable, Sendable, ByteCodable {
        /// The most bytes of a key that are kept, because reports travel in heartbeats and are stored in operations.
        public static let keyBytesMax = 256

        public let key: Bytes
        public let isTruncated: Bool
        /// A description of the first defect that was found in the key's collection.
        public let problem: String

        public init(_ key: Bytes, problem: String) {
            self.key = Bytes(key.prefix(Self.keyBytesMax))
            isTruncated = key.count > Self.keyBytesMax
            self.problem = problem
        }

        public func encode(into writer: inout ByteWriter) {
            writer.write(key)
            writer.write(isTruncated)
            writer.write(problem)
        }

        public init(from reader: inout ByteReader) throws(DatabaseError) {
            key = try reader.readBytes()
            isTruncated = try reader.readBool()
            problem = try reader.readString()
        }
    }

    public static let listedKeysMax = 100

    /// The number of collections checked, including the damaged ones.
    public private(set) var checkedCount: UInt64 = 0
    public private(set) var damagedCount: UInt64 = 0
    /// The first `listedKeysMax` damaged keys.
    public private(set) var damagedKeys: [DamagedKey] = []

    public init() {}

    public mutating func addIntact() { checkedCount += 1 }

    public mutating func add(_ damaged: DamagedKey) {
        checkedCount += 1
        damagedCount += 1
        if damagedKeys.count < Self.listedKeysMax { damagedKeys.append(damaged) }
    }

    func encode(into writer: inout ByteWriter) {
        writer.write(checkedCount)
        writer.write(damagedCount)
        writer.write(list: damagedKeys)
    }

    init(from reader: inout ByteReader) throws(DatabaseError) {
        checkedCount = try reader.readAmount()
        damagedCount = try reader.readAmount()
        damagedKeys = try reader.readList(elementBytesMin: 9)
    }
}
