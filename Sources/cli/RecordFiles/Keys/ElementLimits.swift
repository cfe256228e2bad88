// The sizes of values that routers accept.

import KVBase

public enum ElementLimits {
    /// The most bytes in a member of a set or sorted set, or in the name of a hash field.
    public static let memberBytesMax = 256 << 10
    /// The maximum size in bytes of a list element, and of a stream entry as stored.
    public static let elementBytesMax = 1_000_000
    /// The maximum size in bytes of a hash field's name and value together.
    public static let fieldBytesMax = Limits.valueBytesMax + (60 << 10)

    /// The most bytes in the name of a consumer group or consumer.
    public static let groupNameBytesMax = 1 << 10

    /// Returns whether `entry` is a hash whose encoded fields exceed the size limit of one record,
    /// `Limits.valueBytesMax`.
    public static func exceedsRecord(_ entry: KeyEntry) -> Bool {
        guard case .hash(let fields) = entry.content else { return false }
        var total = 0
        for field in fields {
            let value = field.value.count + (field.expires == nil ? 0 : 8)
            total += varint(field.name.count) + field.name.count + varint(2 * value) + value
        }
        return total > Limits.valueBytesMax
    }

    /// Describes the size limit that `content` exceeds, such as "a member of more than N bytes", or returns nil. Hashes
    /// are checked as paged hashes; tables and inline hashes have wider limits.
    public static func excess(in content: KeyEntry.Content)
        -> String?
    {
        func check(_ sizes: some Sequence<Int>, _ noun: String, _ limit: Int) -> String? {
            sizes.contains { $0 > limit } ? "\(noun) of more than \(limit) bytes" : nil
        }
        return switch content {
        case .string(let value): check([value.count], "a string", Limits.valueBytesMax)
        case .table: nil
        case .hash(let fields):
            check(fields.lazy.map(\.name.count), "a field name", memberBytesMax)
                ?? check(
                    fields.lazy.map { $0.name.count + $0.value.count }, "a field",
                    fieldBytesMax)
                ?? check(fields.lazy.map(\.value.count), "a field's value", Limits.valueBytesMax)
        case .list(let elements): check(elements.lazy.map(\.count), "an element", elementBytesMax)
        case .set(let members): check(members.lazy.map(\.count), "a member", memberBytesMax)
        case .sortedSet(let members):
            check(members.lazy.map(\.member.count), "a member", memberBytesMax)
        case .stream(let items, _): check(items.lazy.map(storedBytes), "an entry", elementBytesMax)
        }
    }

    /// Describes the size limit that a name in `groups` exceeds, or returns nil.
    public static func excess(in groups: [StreamGroup]) -> String? {
        guard groups.contains(where: { $0.names.contains { $0.count > groupNameBytesMax } }) else {
            return nil
        }
        return "a group or consumer name of more than \(groupNameBytesMax) bytes"
    }

    private static func storedBytes(of item: StreamItem) -> Int {
        item.fields.reduce(item.byteCount) { $0 + varint($1.name.count) + varint($1.value.count) }
    }

    private static func varint(_ count: Int) -> Int {
        max(1, (Int.bitWidth - count.leadingZeroBitCount + 6) / 7)
    }
}
