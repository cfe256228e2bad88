import KVBase
import SettingsCore
import ShardCore

/// Converts keys to text for operators, and back. Printable ASCII stays as it is, and other bytes become `\xNN`.
public enum KeyText {
    public static func text(_ key: some Sequence<UInt8>) -> String { EscapedText.text(key) }

    /// Parses a key in the format that `text(_:)` writes. Unescaped characters stand for their UTF-8 bytes. Returns nil
    /// if a backslash does not begin an escape `\xNN`.
    public static func key(_ text: String) -> Bytes? {
        var key: Bytes = []
        var rest = Bytes(text.utf8)[...]
        while let byte = rest.popFirst() {
            guard byte == UInt8(ascii: "\\") else {
                key.append(byte)
                continue
            }
            guard rest.popFirst() == UInt8(ascii: "x"),
                let value = UInt64(
                    hex: String(decoding: rest.prefix(2), as: UTF8.self).lowercased(), count: 2)
            else { return nil }
            rest = rest.dropFirst(2)
            key.append(UInt8(value))
        }
        return key
    }

    /// Formats the routed key at which a shard begins or ends. In a HASH table that is `hash:N`, for virtual range N.
    public static func bound(_ routed: Bytes, of partitioning: Partitioning) -> String {
        guard case .hash = partitioning else { return text(routed) }
        let range = routed.count >= 2 ? UInt16(routed[0]) << 8 | UInt16(routed[1]) : 0
        return "hash:\(range)"
    }

    /// Parses a split key in the format of `bound`, and returns it as a routed key. For a HASH table, text that is not
    /// `hash:N` yields the empty key, which the caller refuses.
    public static func cut(_ text: String, of partitioning: Partitioning) throws(DatabaseError)
        -> Bytes
    {
        guard case .hash(let ranges, _) = partitioning else {
            guard let key = key(text) else {
                throw DatabaseError(
                    .invalidRequest, "key \(text): a backslash must be followed by xNN")
            }
            return key
        }
        // The empty key is not a valid boundary, so the core refuses it and explains what is.
        guard text.hasPrefix("hash:"), let range = UInt16(text.dropFirst(5)) else { return [] }
        guard range < ranges else {
            throw DatabaseError(
                .refused,
                "the table has the virtual ranges hash:0 to hash:\(ranges - 1), not \(text)")
        }
        return [UInt8(range >> 8), UInt8(range & 0xFF)]
    }
}

extension Tables {
    private static let printedKeyBytesMax = 1_024

    /// Formats a routed key for messages: printable ASCII as it is, other bytes as hex escapes, and a virtual range of
    /// a HASH table as `hash:N`. Keys longer than 64 bytes are shortened.
    func keyText(_ key: Bytes, of table: TableID) -> String {
        if case .hash = self[table]?.partitioning, key.count == 2 {
            return "hash:\(UInt16(key[0]) << 8 | UInt16(key[1]))"
        }
        return KeyText.text(key.prefix(64)) + (key.count > 64 ? "..." : "")
    }

    /// Formats a split key in full, so that it can be used in a command. A key above 1 KiB is shortened, because the
    /// texts of operations are stored, and hundreds of them are listed.
    func cutText(_ key: Bytes, of table: TableID) -> String {
        guard key.count <= Self.printedKeyBytesMax else { return keyText(key, of: table) }
        return self[table].map { KeyText.bound(key, of: $0.partitioning) } ?? KeyText.text(key)
    }

    func splitAdvice(_ key: Bytes, of table: TableID, flags: [String] = []) -> String {
        let at = FlagValue.words("--at", cutText(key, of: table))
        return Shell.kvctl("split", self[table]?.name ?? "", flags: at + flags)
    }

    /// Returns advice on undoing a merge by splitting again at `key`. It includes the kvctl command unless the key is
    /// above 1 KiB, because the key would have to be shortened.
    func adviceToUndoMerge(at key: Bytes, of table: TableID) -> String {
        key.count <= Self.printedKeyBytesMax
            ? "to undo: " + splitAdvice(key, of: table, flags: ["--to", "none"])
            : "to undo, split at the long key " + Shell.quote(keyText(key, of: table))
    }
}

extension ClusterRecords {
    public func cutText(_ key: Bytes, of table: TableID) -> String {
        tables.cutText(key, of: table)
    }
}
