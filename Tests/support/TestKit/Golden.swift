import Foundation
import KVBase
import Synchronization

/// Wording that users see, kept in `Tests/golden`, so that other tests need not quote it.
///
/// `make golden` rewrites the files by running the Swift tests.
public enum Golden {
    private static let directory = URL(filePath: #filePath).deletingLastPathComponent()
        .deletingLastPathComponent().deletingLastPathComponent().appending(path: "golden")
    private static let isUpdating =
        ProcessInfo.processInfo.environment["RANGEKEEPER_UPDATE_GOLDEN"] == "1"
    private static let messages = Mutex(
        GoldenMessages(directory: directory.appending(path: "messages"), isUpdating: isUpdating))

    /// How `message` differs from the entry `name` of the calling test file; nil if it does not.
    ///
    /// The message must be the same on every run and machine. Checks that share a name must produce the same message.
    public static func mismatch(_ message: String?, _ name: String, file: String = #fileID)
        -> String?
    {
        let text = (message ?? "").replacing(Product.version, with: "VERSION")
        return messages.withLock {
            $0.mismatch(text, name, file: file.replacing(".swift", with: ".txt"))
        }
    }

    /// Compares several messages, one per line, with a single entry.
    public static func mismatch(_ lines: [String]?, _ name: String, file: String = #fileID)
        -> String?
    {
        mismatch(lines?.joined(separator: "\n"), name, file: file)
    }

    /// How `lines` differ from the file `name`; nil if they do not.
    public static func difference(_ lines: [String], from name: String) throws -> String? {
        let file = directory.appending(path: name)
        let text = lines.joined(separator: "\n") + "\n"
        if isUpdating {
            try Data(text.utf8).write(to: file)
        }
        let stored = try String(contentsOf: file, encoding: .utf8)
        guard stored != text else { return nil }
        let changes = text.components(separatedBy: "\n")
            .difference(from: stored.components(separatedBy: "\n"))
            .map { change in
                switch change {
                case .remove(_, let line, _): "\n- \(line)"
                case .insert(_, let line, _): "\n+ \(line)"
                }
            }
        return "Tests/golden/\(name) differs; if that is intended, run: make golden"
            + changes.joined()
    }
}
