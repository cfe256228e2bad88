// A Redis key with its value and TTLs, as it is exported, imported and restored.

import KVBase

/// A string, an inline hash, or one part of a table. Expiry times are Unix milliseconds.
public struct KeyEntry: Hashable, Sendable {
    public struct Field: Hashable, Sendable {
        public var name: Bytes
        public var value: Bytes
        public var expires: UInt64?

        public init(name: Bytes, value: Bytes, expires: UInt64? = nil) {
            self.name = name
            self.value = value
            self.expires = expires
        }
    }

    public enum Content: Hashable, Sendable {
        case string(Bytes)
        case hash([Field])
        /// `hasMore`: the next entry continues this table.
        case table([Field], hasMore: Bool)
    }

    public var key: Bytes
    public var content: Content
    /// Always nil for a table.
    public var expires: UInt64?

    public init(key: Bytes, _ content: Content, expires: UInt64? = nil) {
        self.key = key
        self.content = content
        self.expires = expires
    }

    public var fields: [Field] {
        switch content {
        case .string: []
        case .hash(let fields), .table(let fields, _): fields
        }
    }

    public var hasMore: Bool {
        if case .table(_, let hasMore) = content { hasMore } else { false }
    }

    /// Of keys, field names and values.
    public var byteCount: Int {
        if case .string(let value) = content { return key.count + value.count }
        return fields.reduce(key.count) { $0 + $1.name.count + $1.value.count }
    }

    /// Without what has expired by `time`; nil if the key no longer exists then.
    public func unexpired(at time: UInt64) -> KeyEntry? {
        guard time <= expires ?? .max else { return nil }
        let left = fields.filter { time <= $0.expires ?? .max }
        switch content {
        case .string: return self
        case .hash: return left.isEmpty ? nil : KeyEntry(key: key, .hash(left), expires: expires)
        case .table: return KeyEntry(key: key, .table(left, hasMore: hasMore))
        }
    }
}
