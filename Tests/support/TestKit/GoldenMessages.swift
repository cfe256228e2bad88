import Foundation

/// Files of named messages. An entry is its name on one line, followed by the indented lines of the message.
public struct GoldenMessages: Sendable {
    private static let indent = "    "

    private let directory: URL
    private let isUpdating: Bool
    private var files: [String: [String: String]] = [:]
    /// An entry is written once per run, so that checks that disagree about it fail during an update too.
    private var written: [String: Set<String>] = [:]

    public init(directory: URL, isUpdating: Bool) {
        self.directory = directory
        self.isUpdating = isUpdating
    }

    /// How `message` differs from the entry `name` in `file`; nil if it does not. Ignores surrounding line breaks.
    public mutating func mismatch(_ message: String, _ name: String, file: String) -> String? {
        guard name.first?.isWhitespace == false, !name.contains(where: \.isNewline) else {
            return "invalid entry name \(name.debugDescription)"
        }
        let text = message.trimmingCharacters(in: .newlines)
        guard !text.isEmpty else { return "there is no message to compare with '\(name)'" }
        let url = directory.appending(path: file)
        var entries = files[file] ?? Self.read(url)
        if isUpdating, written[file, default: []].insert(name).inserted {
            entries[name] = text
            do { try Self.write(entries, to: url) } catch {
                return "cannot write \(url.path): \(error)"
            }
        }
        files[file] = entries
        guard entries[name] != text else { return nil }
        return "'\(name)' in \(url.path) differs; if that is intended, run: make golden"
            + "\n- \(entries[name] ?? "(no entry)")\n+ \(text)"
    }

    private static func read(_ url: URL) -> [String: String] {
        let text = (try? String(contentsOf: url, encoding: .utf8)) ?? ""
        var entries: [String: [Substring]] = [:]
        var name = ""
        for line in text.components(separatedBy: "\n").dropLast() {
            if line.isEmpty || line.hasPrefix(indent) {
                entries[name, default: []].append(line.dropFirst(indent.count))
            } else {
                name = line
            }
        }
        return entries.mapValues { $0.joined(separator: "\n") }
    }

    private static func write(_ entries: [String: String], to url: URL) throws {
        var text = ""
        for (name, message) in entries.sorted(by: { $0.key < $1.key }) {
            text += name + "\n"
            for line in message.components(separatedBy: "\n") {
                text += line.isEmpty ? "\n" : "\(indent)\(line)\n"
            }
        }
        try FileManager.default.createDirectory(
            at: url.deletingLastPathComponent(), withIntermediateDirectories: true)
        try Data(text.utf8).write(to: url)
    }
}
