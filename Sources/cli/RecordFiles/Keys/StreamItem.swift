// One entry of a Redis stream.

public struct StreamItem: Hashable, Sendable {
    public struct ID: Hashable, Comparable, Sendable, CustomStringConvertible {
        /// The ID `0-0`, which is lower than any entry's ID.
        public static let zero = ID(0, 0)

        public var milliseconds: UInt64
        public var sequence: UInt64

        public init(_ milliseconds: UInt64, _ sequence: UInt64) {
            self.milliseconds = milliseconds
            self.sequence = sequence
        }

        /// Parses text such as `1700000000000-0`.
        public init?(_ text: String) {
            let parts = text.split(separator: "-", omittingEmptySubsequences: false)
            guard parts.count == 2, let milliseconds = UInt64(parts[0]),
                let sequence = UInt64(parts[1])
            else { return nil }
            self.init(milliseconds, sequence)
        }

        /// The following ID, or nil if this is the highest possible one.
        public var next: ID? {
            if sequence < .max { return ID(milliseconds, sequence + 1) }
            return milliseconds < .max ? ID(milliseconds + 1, 0) : nil
        }

        public var description: String { "\(milliseconds)-\(sequence)" }

        public static func < (a: ID, b: ID) -> Bool {
            (a.milliseconds, a.sequence) < (b.milliseconds, b.sequence)
        }
    }

    public var id: ID
    /// The entry's fields, of which there is at least one. They have no TTLs, and names may repeat.
    public var fields: [KeyEntry.Field]

    public init(id: ID, fields: [KeyEntry.Field]) {
        self.id = id
        self.fields = fields
    }

    var byteCount: Int { fields.reduce(0) { $0 + $1.name.count + $1.value.count } }
}
