// See docs/internals/catch-up.md for the names of the files.

import Glibc
import KVBase
import ReplicationCore

/// Reads and writes the files of log entries that are kept for lagging members after compaction (spilled entries).
/// Calls block, and a file's name says what it holds. Use it from one thread at a time.
public struct SpillFiles: Sendable {
    public struct Owner: Hashable, Sendable {
        public let group: GroupID
        public let replica: ReplicaID

        public init(group: GroupID, replica: ReplicaID) {
            self.group = group
            self.replica = replica
        }
    }

    /// The suffix of spill files. A new format needs another one.
    private static let suffix = ".entries"

    private let directory: String
    private let operations: FileOperations

    /// Uses the spill files in `directory`, which the first write creates.
    public init(directory: String, operations: FileOperations = .system) {
        self.directory = directory
        self.operations = operations
    }

    /// Lists the spill files by their names, without reading them. A directory that cannot be
    /// listed counts as empty.
    public func list() -> [Owner: [SpillSegment]] {
        var found: [Owner: [SpillSegment]] = [:]
        for name in (try? fileNames(in: directory)) ?? [] where name.hasSuffix(Self.suffix) {
            let fields = name.dropLast(Self.suffix.count).split(separator: "-")
            let numbers = fields.compactMap { UInt64($0) }
            var status = stat()
            guard fields.count == 6, numbers.count == 6, numbers[2] < numbers[4],
                let group = UInt32(exactly: numbers[0]), let replica = UInt32(exactly: numbers[1]),
                stat("\(directory)/\(name)", &status) == 0
            else { continue }
            let segment = SpillSegment(
                previous: LogPosition(index: LogIndex(numbers[2]), term: Term(numbers[3])),
                last: LogPosition(index: LogIndex(numbers[4]), term: Term(numbers[5])),
                byteCount: Int(status.st_size))
            let owner = Owner(group: GroupID(group), replica: ReplicaID(replica))
            found[owner, default: []].append(segment)
        }
        return found
    }

    /// Writes and syncs `entries` to a new file for `segment` or, if `former` is given, appends them to the file of
    /// `former` and renames it for `segment`. A failure deletes the file being written, including the file of `former`.
    public func write(
        _ entries: [LogEntry], to segment: SpillSegment, extending former: SpillSegment?,
        of owner: Owner
    ) throws(DatabaseError) {
        // A file gets its new name once the entries are durable, so a name never claims too much.
        let source = former.map { path(of: $0, owner) } ?? unfinishedPath
        do throws(DatabaseError) {
            let file: Int32
            if former == nil {
                try DurableFile.createDirectory(directory, operations: operations)
                removeUnfinished()
                file = operations.create(source)
                guard file >= 0 else { throw storageError("create", source, errno: -file) }
            } else {
                file = open(source, O_WRONLY | O_CLOEXEC)
                guard file >= 0 else { throw storageError("open", source, errno: errno) }
            }
            defer { Glibc.close(file) }
            var offset = Int64(lseek(file, 0, SEEK_END))
            var rest = entries[...]
            while !rest.isEmpty {
                let frame = SpillFrame.encode(from: &rest, group: owner.group)
                try DurableFile.write(frame, to: file, at: offset, source, operations)
                offset += Int64(frame.count)
            }
            try check(operations.synchronize(file), "sync", source)
            try check(operations.rename(source, path(of: segment, owner)), "rename", source)
        } catch {
            _ = operations.remove(source)
            throw error
        }
    }

    /// Reads entries from the spill file of `request.segment`, starting at `request.first`, up to the request's count
    /// and byte limits but at least one. Throws if the file is missing or damaged.
    public func read(_ request: SpillRead, of owner: Owner) throws(DatabaseError) -> [LogEntry] {
        let path = self.path(of: request.segment, owner)
        let file = open(path, O_RDONLY | O_CLOEXEC)
        guard file >= 0 else { throw storageError("open", path, errno: errno) }
        defer { Glibc.close(file) }
        let last = request.segment.last
        var entries: [LogEntry] = []
        var (offset, bytes) = (0, 0)
        var next = request.segment.previous.index.next()
        while next <= last.index {
            let header = try Self.read(SpillFrame.headerBytes, at: offset, file, path)
            let first = LogPosition(index: next, term: last.term)
            guard let frame = SpillFrame(header: header, first: first, group: owner.group) else {
                throw Self.damage(path, at: offset)
            }
            offset += SpillFrame.headerBytes
            next = frame.end
            if next > request.first {
                let body = try Self.read(frame.bodyBytes, at: offset, file, path)
                guard let decoded = frame.entries(in: body) else {
                    throw Self.damage(path, at: offset)
                }
                for entry in decoded where entry.index >= request.first {
                    bytes += entry.payload.count
                    let isFull = entries.count >= request.countMax || bytes > request.bytesMax
                    if isFull, !entries.isEmpty { return entries }
                    entries.append(entry)
                }
            }
            offset += frame.bodyBytes
        }
        return entries
    }

    /// Deletes a spill file. A failure is ignored, since the next start finds the file again.
    public func remove(_ segment: SpillSegment, of owner: Owner) {
        _ = operations.remove(path(of: segment, owner))
    }

    public func removeAll(of owner: Owner) {
        for segment in list()[owner] ?? [] { remove(segment, of: owner) }
    }

    /// Deletes the temporary file that remains if the process crashes while writing a new spill file.
    public func removeUnfinished() { _ = operations.remove(unfinishedPath) }

    private var unfinishedPath: String { "\(directory)/new.tmp" }

    private func path(of segment: SpillSegment, _ owner: Owner) -> String {
        let (previous, last) = (segment.previous, segment.last)
        let numbers: [UInt64] = [
            UInt64(owner.group.rawValue), UInt64(owner.replica.rawValue), previous.index.rawValue,
            previous.term.rawValue, last.index.rawValue, last.term.rawValue,
        ]
        let name = numbers.map { String($0) }.joined(separator: "-")
        return "\(directory)/\(name)\(Self.suffix)"
    }

    private static func read(
        _ count: Int, at offset: Int, _ file: Int32, _ path: String
    ) throws(DatabaseError) -> Bytes {
        var bytes = Bytes(repeating: 0, count: count)
        let done = retryingInterrupts { pread(file, &bytes, count, off_t(offset)) }
        guard done >= 0 else { throw storageError("read", path, errno: errno) }
        guard done == count else { throw damage(path, at: offset + done) }
        return bytes
    }

    private static func damage(_ path: String, at offset: Int) -> DatabaseError {
        DatabaseError(.storageFailed, "\(path) is damaged or truncated at byte \(offset)")
    }
}
