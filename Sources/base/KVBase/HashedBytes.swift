// A dictionary key for byte strings on hot paths: `Bytes` itself is hashed one byte at a time.

public struct HashedBytes: Hashable, Sendable {
    private let digest: UInt64
    public let bytes: Bytes

    public init(_ bytes: Bytes) {
        self.bytes = bytes
        digest = bytes.withUnsafeBytes { stableHash($0) }
    }

    public func hash(into hasher: inout Hasher) { hasher.combine(digest) }

    public static func == (left: HashedBytes, right: HashedBytes) -> Bool {
        left.digest == right.digest && compareBytes(left.bytes, right.bytes) == 0
    }
}
