import KVBase

/// Identifies one copy of a topology file: what it says, where it is, and when it was written.
public struct FileStamp: Equatable, Sendable {
    /// The hashes of the file's entries, such as a host or a setting.
    let entries: Set<String>
    /// The hash of all entries, regardless of their order.
    let digest: String
    /// The machine and the absolute path, as `MACHINE:PATH`.
    let place: String
    /// The modification time, in milliseconds since 1970.
    public let modified: Int64

    public init(entries: [String], place: String, modified: Int64) {
        self.entries = Set(entries.map(Self.hash))
        digest = Self.hash(self.entries.sorted().joined())
        (self.place, self.modified) = (place, modified)
    }

    private static func hash(_ text: String) -> String {
        let value = Bytes(text.utf8).withUnsafeBytes { stableHash($0) }
        return HexText.encode(withUnsafeBytes(of: value.bigEndian) { Bytes($0) })
    }
}
