// Reads settings files from disk.

import Glibc
import KVBase
@_exported import SettingsCore  // Its types are part of this module's interface.
import TextDecoding

extension SettingsFile {
    /// Reads the file at `path`, for a program with these `settings`.
    init(path: String, settings: [Setting]) throws(ConfigurationError) {
        let content = try Self.content(of: path)
        let text: String
        do throws(TextDecodingError) {
            text = try TextDecoder.text(of: content)
        } catch {
            let location = path + (error.line.map { ":\($0)" } ?? "")
            throw ConfigurationError(
                ["\(location): \(error.causeAndAdvice)"], exitCode: .configuration)
        }
        try self.init(text, path: path, settings: settings)
    }

    /// Reads a file of at most a megabyte.
    static func content(of path: String) throws(ConfigurationError) -> Bytes {
        func failure() -> ConfigurationError {
            ConfigurationError(
                ["\(path): \(String(cString: strerror(errno)))"], exitCode: .configuration)
        }
        let descriptor = open(path, O_RDONLY | O_CLOEXEC)
        guard descriptor >= 0 else { throw failure() }
        defer { close(descriptor) }
        var content: Bytes = []
        var buffer: Bytes = Array(repeating: 0, count: 64 << 10)
        while true {
            let count = Glibc.read(descriptor, &buffer, buffer.count)
            guard count >= 0 else { throw failure() }
            if count == 0 { break }
            content.append(contentsOf: buffer[..<count])
            guard content.count <= 1 << 20 else {
                throw ConfigurationError(
                    ["\(path): larger than 1 MiB, the limit for a configuration file"],
                    exitCode: .configuration)
            }
        }
        return content
    }

}
