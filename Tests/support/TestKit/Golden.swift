import Foundation

/// Wording that users see, kept in `Tests/golden`, so that other tests need not quote it.
///
/// `make golden` rewrites the files by running every suite whose name ends in `GoldenTests`.
public enum Golden {
    private static let directory = URL(filePath: #filePath).deletingLastPathComponent()
        .deletingLastPathComponent().deletingLastPathComponent().appending(path: "golden")

    /// How `lines` differ from the file `name`; nil if they do not.
    public static func difference(_ lines: [String], from name: String) throws -> String? {
        let file = directory.appending(path: name)
        let text = lines.joined(separator: "\n") + "\n"
        if ProcessInfo.processInfo.environment["RANGEKEEPER_UPDATE_GOLDEN"] == "1" {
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
