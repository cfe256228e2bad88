// What the kernel tells about this process and its threads under /proc/self.

import Glibc
import KVBase

/// A thread as /proc shows it.
struct ThreadState: Sendable {
    var id: Int
    var name: String
    /// The scheduler state: R runs, S sleeps, D waits for a disk, T is stopped.
    var state: Character
    /// The kernel function in which the thread waits; empty if it runs or that is unknown.
    var waitsIn: String

    /// The calling thread's id.
    static func currentID() -> Int? {
        var buffer = Bytes(repeating: 0, count: 64)
        let count = buffer.withUnsafeMutableBytes {
            readlink("/proc/thread-self", $0.baseAddress!, $0.count)
        }
        guard count > 0 else { return nil }
        let parts = String(decoding: buffer[..<count], as: UTF8.self).split(separator: "/")
        return parts.last.flatMap { Int($0) }
    }

    /// Reads the state of the thread `id`; nil if it does not exist.
    static func read(_ id: Int) -> ThreadState? {
        guard let stat = ProcessFiles.content("/proc/self/task/\(id)/stat"),
            let nameStart = stat.firstIndex(of: "("), let nameEnd = stat.lastIndex(of: ")")
        else { return nil }
        let rest = stat[stat.index(after: nameEnd)...].drop { $0 == " " }
        let waits = ProcessFiles.content("/proc/self/task/\(id)/wchan") ?? ""
        return ThreadState(
            id: id, name: String(stat[stat.index(after: nameStart)..<nameEnd]),
            state: rest.first ?? "?", waitsIn: waits == "0" ? "" : waits)
    }

    static func all() -> [ThreadState] {
        ProcessFiles.numbers(in: "/proc/self/task").compactMap { read($0) }
    }
}

enum ProcessFiles {
    /// Returns the open file descriptors of this process, in order.
    static func openDescriptors() -> [Int32] {
        numbers(in: "/proc/self/fd").compactMap { Int32(exactly: $0) }
    }

    /// Returns the directory's entries that are numbers, in order.
    static func numbers(in path: String) -> [Int] {
        guard let directory = opendir(path) else { return [] }
        defer { closedir(directory) }
        var numbers: [Int] = []
        while let entry = readdir(directory) {
            let name = withUnsafeBytes(of: entry.pointee.d_name) { raw in
                String(decoding: raw.prefix { $0 != 0 }, as: UTF8.self)
            }
            if let number = Int(name) { numbers.append(number) }
        }
        return numbers.sorted()
    }

    /// Returns the bytes that this process has read from and written to disks (`disk`), and that number plus all bytes
    /// read from any source (`readOrDisk`). Both are zero if the kernel does not count them.
    static func bytesMoved() -> (disk: UInt64, readOrDisk: UInt64) {
        var counts = (disk: UInt64(0), readOrDisk: UInt64(0))
        for line in (content("/proc/self/io") ?? "").split(separator: "\n") {
            let parts = line.split(separator: " ")
            guard parts.count == 2, let count = UInt64(parts[1]) else { continue }
            switch parts[0] {
            case "read_bytes:", "write_bytes:":
                counts.disk += count
                counts.readOrDisk += count
            case "rchar:": counts.readOrDisk += count
            default: break
            }
        }
        return counts
    }

    /// Parses the lines of a file that consist of a name and a number. Empty if it cannot be read.
    static func counters(_ path: String) -> [String: UInt64] {
        var counters: [String: UInt64] = [:]
        for line in (content(path, bytesMax: 16 << 10) ?? "").split(separator: "\n") {
            guard let space = line.lastIndex(where: \.isWhitespace) else { continue }
            counters[String(line[..<space])] = UInt64(line[space...].dropFirst())
        }
        return counters
    }

    /// Returns the first `bytesMax` bytes of a file as text, or nil if it cannot be read.
    static func content(_ path: String, bytesMax: Int = 4_096) -> String? {
        let descriptor = open(path, O_RDONLY | O_CLOEXEC)
        guard descriptor >= 0 else { return nil }
        defer { close(descriptor) }
        var buffer = Bytes(repeating: 0, count: bytesMax)
        var count = 0
        // The kernel returns some files one page at a time.
        while count < bytesMax {
            let more = buffer.withUnsafeMutableBytes {
                Glibc.read(descriptor, $0.baseAddress! + count, bytesMax - count)
            }
            guard more >= 0 else { return nil }
            if more == 0 { break }
            count += more
        }
        return String(decoding: buffer[..<count], as: UTF8.self)
    }
}
