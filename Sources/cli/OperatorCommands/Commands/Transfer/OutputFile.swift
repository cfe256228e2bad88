// The output of an export. A regular file is private to its owner, and gets its final name only once it is complete.

import Compression
import Glibc
import KVBase

final class OutputFile {
    /// Returns the temporary path to which an export is written until it is complete.
    static func partial(of target: String) -> String { target + ".partial" }

    /// Returns the regular file to create or replace, following links. Nil for a pipe or device.
    static func target(of path: String) -> String? {
        var status = stat()
        guard stat(path, &status) == 0 else { return path }
        return status.st_mode & S_IFMT == S_IFREG ? LocalFiles.realPath(path) : nil
    }

    /// The size of the output so far, including what an earlier run wrote.
    private(set) var bytes: Int

    private let name: String
    /// The final path, or nil for a pipe or device, which is written directly.
    private let target: String?
    private let descriptor: Int32
    private let packer: (any Packer)?
    /// Whether a write has failed, so that the file's size may differ from `bytes`.
    private var hasFailed = false

    /// Opens `path`, or standard output for nil, and keeps the first `kept` bytes of an earlier
    /// run.
    init(_ path: String?, packer: (any Packer)?, keeping kept: Int) throws(Failure) {
        self.packer = packer
        bytes = kept
        name = path ?? "standard output"
        target = path.flatMap { Self.target(of: $0) }
        if let target {
            descriptor = try Self.openPartial(of: target, keeping: kept)
        } else if let path {
            descriptor = open(path, O_WRONLY | O_CLOEXEC)
            guard descriptor >= 0 else { throw Self.failure(path) }
        } else {
            descriptor = 1
        }
    }

    private static func openPartial(
        of target: String, keeping kept: Int
    ) throws(Failure) -> Int32 {
        let partial = partial(of: target)
        let descriptor = open(partial, O_WRONLY | O_CREAT | O_CLOEXEC | O_NOFOLLOW, 0o600)
        guard descriptor >= 0 else { throw failure(partial) }
        // Concurrent exports would mix their output. Another export may also have renamed the file since `open`.
        var (opened, named) = (stat(), stat())
        guard flock(descriptor, LOCK_EX | LOCK_NB) == 0, fstat(descriptor, &opened) == 0,
            stat(partial, &named) == 0, opened.st_ino == named.st_ino
        else { throw Failure(.refused, "another export is writing to \(target)") }
        guard opened.st_size >= kept else {
            throw Failure(.refused, "\(partial) is incomplete: retry without --continue")
        }
        guard ftruncate(descriptor, off_t(kept)) == 0, lseek(descriptor, 0, SEEK_END) >= 0 else {
            throw failure(partial)
        }
        // An earlier run may have left the file with another mode.
        guard opened.st_mode & 0o777 == 0o600 || fchmod(descriptor, 0o600) == 0 else {
            throw .system("cannot make \(partial) private")
        }
        return descriptor
    }

    deinit { if descriptor > 1 { close(descriptor) } }

    /// Compresses and writes `plain`. Returns false if the reader has closed the pipe.
    func write(_ plain: Bytes) throws(Failure) -> Bool {
        guard let packer else { return try put(plain) }
        var packed: Bytes = []
        try Self.packing(packer.pack(plain, into: &packed))
        return try put(packed)
    }

    /// Flushes everything to disk, so that another run can resume from `bytes`.
    func sync() throws(Failure) {
        guard !hasFailed else { throw Failure(.failure, "\(name) is incomplete") }
        try endPacking()
        guard target != nil else { return }
        guard fdatasync(descriptor) == 0 else { throw Self.failure(name) }
    }

    /// Flushes the file and renames it to its final path.
    func finish() throws(Failure) {
        try sync()
        guard let target else { return }
        guard rename(Self.partial(of: target), target) == 0 else { throw Self.failure(target) }
        let parent = target.lastIndex(of: "/").map { String(target[...$0]) } ?? "."
        let directory = open(parent, O_RDONLY | O_DIRECTORY | O_CLOEXEC)
        guard directory >= 0 else { return }
        fsync(directory)
        close(directory)
    }

    /// Deletes the temporary file of an export that cannot be completed.
    func discard() {
        if let target { unlink(Self.partial(of: target)) }
    }

    private func endPacking() throws(Failure) {
        guard let packer else { return }
        var packed: Bytes = []
        try Self.packing(packer.end(into: &packed))
        _ = try put(packed)
    }

    private static func packing(_ body: @autoclosure () throws(DatabaseError) -> Void)
        throws(Failure)
    {
        do throws(DatabaseError) { try body() } catch { throw Failure(.failure, error.message) }
    }

    private func put(_ data: Bytes) throws(Failure) -> Bool {
        let data = isatty(descriptor) == 1 ? TerminalFilter.output(raw: data) : data
        var offset = 0
        while offset < data.count {
            let count = data.withUnsafeBytes {
                Glibc.write(descriptor, $0.baseAddress! + offset, data.count - offset)
            }
            if count > 0 {
                offset += count
            } else if errno == EPIPE {
                return false
            } else if errno != EINTR {
                hasFailed = true
                throw Self.failure(name)
            }
        }
        bytes += data.count
        return true
    }

    private static func failure(_ name: String) -> Failure {
        .system("cannot write \(name)")
    }
}
