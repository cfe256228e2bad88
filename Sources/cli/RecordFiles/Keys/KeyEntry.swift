// A Redis key with its value and TTLs, as it is exported, imported and restored.

import KVBase

/// The type of a Redis key. The raw values are the replies to TYPE.
public enum KeyType: String, CaseIterable, Sendable {
    case string, hash, list, set, stream
    case sortedSet = "zset"
}

/// A Redis key with its value, or with one part of a large value; strings are never split. Expiry times are Unix
/// milliseconds.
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

    public struct ScoredMember: Hashable, Sendable {
        public var member: Bytes
        /// The member's score, which is never NaN.
        public var score: Double

        public init(member: Bytes, score: Double) {
            self.member = member
            self.score = score
        }
    }

    public enum Content: Hashable, Sendable {
        case string(Bytes)
        case hash([Field])
        case table([Field])
        case list([Bytes])
        case set([Bytes])
        case sortedSet([ScoredMember])
        /// A stream's entries. `history` holds the stream's last ID and counters; it is nil if they are unknown, and in
        /// all but the key's last part.
        case stream([StreamItem], history: StreamHistory? = nil)
    }

    public var key: Bytes
    public var content: Content
    /// The key's expiry time, which is the same in all of its parts. It is always nil for a table.
    public var expires: UInt64?
    /// Whether the key's value continues in the next `KeyEntry`.
    public var hasMore: Bool
    /// The consumer groups of a stream. A large group is split across several `KeyEntry` values of the key.
    public var groups: [StreamGroup] = []

    public init(key: Bytes, _ content: Content, expires: UInt64? = nil, hasMore: Bool = false) {
        self.key = key
        self.content = content
        self.expires = expires
        self.hasMore = hasMore
    }

    /// The fields of a hash or table.
    public var fields: [Field] {
        switch content {
        case .hash(let fields), .table(let fields): fields
        case .string, .list, .set, .sortedSet, .stream: []
        }
    }

    /// The size in bytes of the key and its content.
    public var byteCount: Int { key.count + content.byteCount }

    /// Returns this entry, which must be a key's first part, without the fields that expired before `time` (Unix
    /// milliseconds). Nil if the whole key has expired.
    public func unexpired(at time: UInt64) -> KeyEntry? {
        guard time <= expires ?? .max else { return nil }
        let left = withoutFields(expiredAt: time)
        return left.content == .hash([]) && !hasMore ? nil : left
    }

    public func withoutFields(expiredAt time: UInt64) -> KeyEntry {
        var entry = self
        switch content {
        case .hash: entry.content = .hash(fields.filter { time <= $0.expires ?? .max })
        case .table: entry.content = .table(fields.filter { time <= $0.expires ?? .max })
        case .string, .list, .set, .sortedSet, .stream: break
        }
        return entry
    }
}

extension KeyEntry.Content {
    public init(empty type: KeyType) {
        self =
            switch type {
            case .string: .string([])
            case .hash: .hash([])
            case .list: .list([])
            case .set: .set([])
            case .sortedSet: .sortedSet([])
            case .stream: .stream([])
            }
    }

    public var type: KeyType {
        switch self {
        case .string: .string
        case .hash, .table: .hash
        case .list: .list
        case .set: .set
        case .sortedSet: .sortedSet
        case .stream: .stream
        }
    }

    public var isTable: Bool { if case .table = self { true } else { false } }

    /// Whether this is a list, set, sorted set or stream.
    public var isCollection: Bool { type != .string && type != .hash }

    /// The number of fields, elements, members or stream entries; 1 for a string.
    public var count: Int {
        switch self {
        case .string: 1
        case .hash(let fields), .table(let fields): fields.count
        case .list(let elements), .set(let elements): elements.count
        case .sortedSet(let members): members.count
        case .stream(let items, _): items.count
        }
    }

    /// The size in bytes of names, values and members, without scores and stream IDs.
    public var byteCount: Int {
        switch self {
        case .string(let value): value.count
        case .hash(let fields), .table(let fields):
            fields.reduce(0) { $0 + $1.name.count + $1.value.count }
        case .list(let elements), .set(let elements): elements.reduce(0) { $0 + $1.count }
        case .sortedSet(let members): members.reduce(0) { $0 + $1.member.count }
        case .stream(let items, _): items.reduce(0) { $0 + $1.byteCount }
        }
    }
}
