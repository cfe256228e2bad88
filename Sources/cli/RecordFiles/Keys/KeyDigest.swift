// A summary of a key by which two copies are compared, however each was divided into parts.

import KVBase

public struct KeyDigest: Sendable {
    /// How a copy differs from the original. The raw values appear in JSON output.
    public enum Difference: String, Sendable {
        case missing, type, value, ttl
    }

    public struct Builder {
        private var digest: KeyDigest?
        /// Hashes of the current key's fields or members so far, used to skip duplicates from a scan. For a stream, the
        /// hashes of its consumer groups' names.
        private var seen: Set<UInt64> = []

        public init() {}

        /// Adds one part of a key. After the last part, returns the key's digest and resets; otherwise returns nil.
        public mutating func add(_ part: KeyEntry) -> KeyDigest? {
            var sum = digest.take() ?? KeyDigest(type: part.content.type, expires: part.expires)
            switch part.content {
            case .string(let value): sum.append(hash(value))
            case .list(let elements): for element in elements { sum.append(hash(element)) }
            case .set(let members): for member in members { insert(hash(member), into: &sum) }
            case .sortedSet(let members):
                for member in members {
                    // Adding zero turns -0 into 0. Redis keeps the sign only in some encodings.
                    insert(chain(hash(member.member), (member.score + 0).bitPattern), into: &sum)
                }
            case .hash(let fields), .table(let fields):
                for field in fields where insert(hash(field), into: &sum) {
                    if let time = field.expires { sum.fieldTTLs &+= chain(hash(field.name), time) }
                }
            case .stream(let items, let history):
                for item in items {
                    let id = chain(item.id.milliseconds, item.id.sequence)
                    sum.append(item.fields.reduce(id) { chain($0, hash($1)) })
                }
                sum.history = history
                for group in part.groups { add(group, to: &sum) }
            }
            if part.hasMore { digest = sum } else { seen = [] }
            return part.hasMore ? nil : sum
        }

        /// Adds a consumer group to the digest `sum`. Seen and delivery times are left out, because servers report them
        /// only as ages.
        private mutating func add(_ group: StreamGroup, to sum: inout KeyDigest) {
            func hash(_ id: StreamItem.ID) -> UInt64 { chain(id.milliseconds, id.sequence) }
            let name = self.hash(group.name)
            let position = chain(hash(group.lastDeliveredID), group.entriesRead ?? .max)
            let consumers = group.consumers.map { self.hash($0.name) }
            let pending = group.pending.map {
                chain(chain(hash($0.id), self.hash($0.consumer)), $0.deliveryCount)
            }
            // Each part of a group repeats its position.
            if seen.insert(name).inserted { sum.groups &+= chain(name, position) }
            for record in consumers + pending { sum.groups &+= chain(name, record) }
        }

        @discardableResult
        private mutating func insert(_ element: UInt64, into sum: inout KeyDigest) -> Bool {
            guard seen.insert(element).inserted else { return false }
            sum.count += 1
            sum.content &+= element
            return true
        }

        private func hash(_ bytes: Bytes) -> UInt64 {
            SeededRandom.mix(bytes.withUnsafeBytes { stableHash($0) })
        }

        private func hash(_ field: KeyEntry.Field) -> UInt64 {
            chain(hash(field.name), hash(field.value))
        }
    }

    public let type: KeyType
    public let expires: UInt64?
    /// The number of elements; 1 for a string.
    public private(set) var count = 0
    private var content: UInt64 = 0
    private var fieldTTLs: UInt64 = 0
    private var groups: UInt64 = 0
    private var history: StreamHistory?

    private init(type: KeyType, expires: UInt64?) {
        self.type = type
        self.expires = expires
    }

    /// Returns how `copy` differs from this digest, or nil if they match. A nil `copy` is `.missing`. The keys' expiry
    /// times may differ by `tolerance` milliseconds.
    public func difference(from copy: KeyDigest?, tolerance: UInt64 = 0) -> Difference? {
        guard let copy else { return .missing }
        guard type == copy.type else { return .type }
        guard count == copy.count, content == copy.content, groups == copy.groups else {
            return .value
        }
        if let history, let other = copy.history, !history.agrees(with: other) { return .value }
        let (own, other) = (expires ?? .max, copy.expires ?? .max)
        return max(own, other) - min(own, other) <= tolerance && fieldTTLs == copy.fieldTTLs
            ? nil : .ttl
    }

    private mutating func append(_ element: UInt64) {
        count += 1
        content = chain(content, element)
    }
}

/// Combines two hashes into one that depends on their order.
private func chain(_ first: UInt64, _ second: UInt64) -> UInt64 {
    SeededRandom.mix(SeededRandom.mix(first &+ 1) &+ second)
}
