// Reads a file or standard input in pieces, and decompresses it if necessary.

import Compression
import Glibc
import KVBase

final class InputFile {
    private static let pieceBytes = 256 << 10
    /// The first bytes of zip (and so xlsx and ods), xls, xz and bzip2.
    private static let foreignSignatures: [Bytes] = [
        [0x50, 0x4B, 0x03, 0x04], [0xD0, 0xCF, 0x11, 0xE0], [0xFD, 0x37, 0x7A, 0x58],
        Bytes("BZh91AY&SY".utf8),
    ]

    /// The path, or `standard input`, for messages.
    let name: String
    /// The total size of the input in bytes, before decompression. Nil for a pipe, which can be read only once.
    let size: Int?
    /// The number of bytes read so far, before decompression.
    private(set) var bytesRead = 0

    private let descriptor: Int32
    private let start: off_t
    private let signals = SignalWatch()
    private var hasBegun = false
    private var hasReportedEmpty = false
    /// The buffer most recently read from the file. The bytes before `offset` have already been decompressed.
    private var piece: Bytes = []
    private var offset = 0
    /// The decompressor, or nil if the file is not compressed.
    private var unpacker: (any Unpacker)?

    /// Opens `path`, or standard input for `-`.
    init(_ path: String) throws(Failure) {
        name = path == "-" ? "standard input" : path
        descriptor = path == "-" ? 0 : open(path, O_RDONLY | O_CLOEXEC)
        guard descriptor >= 0 else { throw .system("cannot read \(path)") }
        var status = stat()
        let isFile = fstat(descriptor, &status) == 0 && status.st_mode & S_IFMT == S_IFREG
        start = isFile ? lseek(descriptor, 0, SEEK_CUR) : 0
        size = isFile ? Int(status.st_size - start) : nil
    }

    deinit { if descriptor > 0 { close(descriptor) } }

    /// Restarts reading at the start of the input, which must not be a pipe.
    func rewind() {
        lseek(descriptor, start, SEEK_SET)
        hasBegun = false
        bytesRead = 0
        (piece, offset) = ([], 0)
    }

    /// Returns the next block of the input, decompressed if necessary, or nil at the end.
    func read() throws(Failure) -> Bytes? {
        if !hasBegun { try begin() }
        guard let unpacker else {
            if piece.isEmpty { return try nextPiece() }
            defer { piece = [] }
            return piece
        }
        while true {
            if offset == piece.count, !unpacker.hasMore {
                guard let next = try nextPiece() else {
                    guard unpacker.isComplete else {
                        throw Failure(.failure, "\(name) is truncated: it ends too early")
                    }
                    return nil
                }
                (piece, offset) = (next, 0)
            }
            var plain: Bytes = []
            do throws(DatabaseError) {
                try unpacker.unpack(piece, from: &offset, into: &plain)
            } catch {
                throw Failure(.failure, "\(name) is damaged: \(error.message)")
            }
            if !plain.isEmpty { return plain }
        }
    }

    /// Detects compression from the first bytes of the file, whatever its name.
    private func begin() throws(Failure) {
        hasBegun = true
        while piece.count < 4, let next = try nextPiece() { piece += next }
        // A failed export leaves such a file, but so does an earlier release's export of nothing.
        if piece.isEmpty, !exchange(&hasReportedEmpty, with: true) {
            Terminal.say("\(name) is empty")
        }
        guard !Self.foreignSignatures.contains(where: { piece.starts(with: $0) }) else {
            throw Failure(
                .failure,
                "\(name) is a spreadsheet or an archive: save it as text, plain or with gzip or zstd"
            )
        }
        if piece.starts(with: [0x1F, 0x8B]) {
            unpacker = GzipUnpacker()
        } else if piece.starts(with: [0x28, 0xB5, 0x2F, 0xFD]) {
            unpacker = ZstdUnpacker()
        } else {
            unpacker = nil
        }
    }

    private func nextPiece() throws(Failure) -> Bytes? {
        var bytes = Bytes(repeating: 0, count: Self.pieceBytes)
        while true {
            if size == nil { try waitForInput() }
            let count = Glibc.read(descriptor, &bytes, bytes.count)
            if count < 0, errno == EINTR { continue }
            guard count >= 0 else { throw .system("cannot read \(name)") }
            guard count > 0 else { return nil }
            bytesRead += count
            bytes.removeLast(bytes.count - count)
            return bytes
        }
    }

    /// Waits until a pipe has data. It may stay empty indefinitely, so this also checks for Ctrl-C.
    private func waitForInput() throws(Failure) {
        var entry = pollfd(fd: descriptor, events: Int16(POLLIN), revents: 0)
        while poll(&entry, 1, 200) == 0 {
            try signals.check()
        }
    }
}
