import Checksum
import KVBase
import ReplicationCore

/// A checksummed run of consecutive entries of one term in a spill file. Group, index and term are
/// not stored but covered by the header's checksum, so a frame in the wrong place counts as
/// damaged.
struct SpillFrame {
    static let headerBytes = 16
    private static let bodyBytesTarget = 128 << 10

    let bodyBytes: Int
    /// The index after the frame's last entry.
    let end: LogIndex
    private let first: LogPosition
    private let bodyChecksum: UInt32

    /// Removes about 128 KiB of entries from the front of `entries`, and returns them encoded as one frame. `entries`
    /// must not be empty.
    static func encode(from entries: inout ArraySlice<LogEntry>, group: GroupID) -> Bytes {
        let head = entries[entries.startIndex]
        var body = ByteWriter()
        var count: UInt32 = 0
        while body.count < bodyBytesTarget, let entry = entries.popFirst() {
            body.write(entry.kind.rawValue)
            body.write(entry.payload)
            count += 1
        }
        var frame = ByteWriter(reserving: headerBytes + body.count)
        frame.write(count)
        frame.write(UInt32(body.count))
        frame.write(crc32c(body.bytes))
        let first = LogPosition(index: head.index, term: head.term)
        frame.write(checksum(of: frame.bytes, first: first, group: group))
        frame.writeRaw(body.bytes)
        return frame.take()
    }

    /// Decodes a frame header of `headerBytes` bytes. Returns nil if it is damaged, or does not belong to a frame of
    /// `group` whose first entry is at `first`.
    init?(header: Bytes, first: LogPosition, group: GroupID) {
        let fields: [UInt32] = header.withUnsafeBytes { raw in
            (0..<4).map { raw.loadUnaligned(fromByteOffset: $0 * 4, as: UInt32.self).littleEndian }
        }
        guard fields[3] == Self.checksum(of: Bytes(header[..<12]), first: first, group: group)
        else { return nil }
        self.first = first
        end = LogIndex(first.index.rawValue + UInt64(fields[0]))
        bodyBytes = Int(fields[1])
        bodyChecksum = fields[2]
    }

    /// Decodes the frame's entries; nil if `body` is damaged.
    func entries(in body: Bytes) -> [LogEntry]? {
        guard crc32c(body) == bodyChecksum else { return nil }
        return try? ByteReader.decode(body) { (reader) throws(DatabaseError) -> [LogEntry] in
            var entries: [LogEntry] = []
            for index in first.index.rawValue..<end.rawValue {
                entries.append(
                    LogEntry(
                        term: first.term, index: LogIndex(index), kind: try reader.readEnum(),
                        payload: try reader.readBytes()))
            }
            return entries
        }
    }

    private static func checksum(of fields: Bytes, first: LogPosition, group: GroupID) -> UInt32 {
        var writer = ByteWriter(continuing: fields)
        writer.write(group)
        writer.write(first.index)
        writer.write(first.term)
        return crc32c(writer.bytes)
    }
}
