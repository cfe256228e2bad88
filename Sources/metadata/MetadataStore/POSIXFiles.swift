// The few file operations the store needs, with errors that name the file.

import Glibc
import KVBase
import ReplicatedLog
import StorageAPI

/// Builds the error for a failed system call, which `what` describes. `code` defaults to the current `errno`.
func systemError(_ what: String, code: Int32 = errno) -> DatabaseError {
    DatabaseError(StorageFault(errno: code), "\(what): \(String(cString: strerror(code)))")
}

/// Returns the sorted names of a directory's entries, including `.` and `..`.
func listDirectory(_ path: String) throws(DatabaseError) -> [String] {
    guard let stream = opendir(path) else { throw systemError("read directory \(path)") }
    defer { closedir(stream) }
    var names: [String] = []
    while let entry = readdir(stream) {
        let name = withUnsafePointer(to: &entry.pointee.d_name) {
            $0.withMemoryRebound(to: CChar.self, capacity: 256) { String(cString: $0) }
        }
        names.append(name)
    }
    return names.sorted()
}

/// Reads a file of any size, which must exist.
func readFile(_ path: String) throws(DatabaseError) -> Bytes {
    guard let bytes = try DurableFile.read(path, bytesMax: .max - 1) else {
        throw systemError("open \(path)", code: ENOENT)
    }
    return bytes
}
