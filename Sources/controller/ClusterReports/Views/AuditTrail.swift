// The audit log as a whole, as it is stored, and whether it is as it was written.

import ControllerCore
import KVBase

public struct AuditTrail: Sendable {
    /// The audit entries, in the order of their numbers.
    public let entries: [AuditEntry]
    public let head: AuditHead
    /// Describes the first stored record that cannot be decoded as an audit entry, or nil if all can.
    private let unreadable: String?

    /// Decodes the audit log from `records`, which must be all records under `AuditEntry.storePrefix`, in order.
    public init(_ records: [MetadataRecord], head: AuditHead) {
        var entries: [AuditEntry] = []
        var unreadable: String?
        for record in records {
            do throws(DatabaseError) {
                entries.append(try ByteReader.decode(record.value, AuditEntry.init(from:)))
            } catch {
                unreadable = unreadable ?? "an audit record cannot be read: \(error.message)"
            }
        }
        self.entries = entries
        self.head = head
        self.unreadable = unreadable
    }

    /// Verifies the audit log's hash chain. Returns a description of the first fault, or nil if the log is complete and
    /// unmodified. `anchor` is an entry's hash that an operator recorded earlier, and `hash` computes SHA-256.
    public func fault(since anchor: AuditAnchor?, hash: (Bytes) -> Bytes) -> String? {
        if let unreadable { return unreadable }
        var next = head.first
        var chainHash = entries.first?.previous ?? head.chainHash
        if let anchor, anchor.number + 1 == head.first, anchor.chainHash != chainHash {
            return "entry \(anchor.number) does not match the recorded head hash"
        }
        for entry in entries {
            guard entry.number == next else {
                return entry.number < next
                    ? "entry \(entry.number) is out of order" : "entry \(next) is missing"
            }
            guard entry.previous == chainHash else {
                return
                    "the hash chain is broken between entry \(next - 1) and entry \(entry.number)"
            }
            guard hash(entry.hashedBytes) == entry.chainHash else {
                return "entry \(entry.number) was changed"
            }
            if let anchor, anchor.number == entry.number, anchor.chainHash != entry.chainHash {
                return "entry \(entry.number) does not match the recorded head hash"
            }
            chainHash = entry.chainHash
            next += 1
        }
        guard next == head.next else { return "entry \(next) is missing" }
        guard chainHash == head.chainHash else {
            return "the newest entry does not match the stored head hash"
        }
        if let anchor, anchor.number >= next {
            return "entry \(anchor.number) is missing: the log ends with \(next - 1)"
        }
        return nil
    }
}

/// The number and hash of an audit entry, which an operator records to detect later tampering. `kvctl audit verify`
/// prints it as `NUMBER:SEAL`.
public struct AuditAnchor: Hashable, Sendable {
    public let number: UInt64
    public let chainHash: Bytes

    /// Creates an anchor from the number and hash of the newest audit entry. Fails if the log is empty.
    public init?(_ head: AuditHead) {
        guard head.next > 1 else { return nil }
        number = head.next - 1
        chainHash = head.chainHash
    }

    public init(_ text: String) throws(DatabaseError) {
        let parts = text.split(separator: ":", omittingEmptySubsequences: false)
        // The numbers before and after the entry's must not overflow.
        guard parts.count == 2, let number = UInt64(parts[0]), (1..<UInt64.max).contains(number),
            parts[1].utf8.count == 2 * AuditEntry.hashBytes,
            let chainHash = Self.bytes(hexadecimal: parts[1])
        else {
            throw DatabaseError(
                .invalidRequest,
                "the expected head of the audit log must be NUMBER:SEAL (entry number and "
                    + "hash), as printed by kvctl audit verify")
        }
        self.number = number
        self.chainHash = chainHash
    }

    /// Formats the newest audit entry's number and hash as `NUMBER:HASH`; nil if the log is empty.
    public static func text(_ head: AuditHead) -> String? {
        AuditAnchor(head).map { anchor in
            "\(anchor.number):" + anchor.chainHash.map { hex(UInt64($0), count: 2) }.joined()
        }
    }

    private static func bytes(hexadecimal text: Substring) -> Bytes? {
        let digits = text.map(\.hexDigitValue)
        var bytes: Bytes = []
        for index in stride(from: 0, to: digits.count, by: 2) {
            guard let high = digits[index], let low = digits[index + 1] else { return nil }
            bytes.append(UInt8(high << 4 | low))
        }
        return bytes
    }
}
