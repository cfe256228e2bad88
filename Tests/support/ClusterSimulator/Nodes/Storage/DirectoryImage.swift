// A copy of the small real files in a simulated disk's directory.

import FoundationEssentials

struct DirectoryImage {
    private let path: String
    /// Parents first; nil for a directory.
    private var entries: [(name: String, contents: Data?)] = []

    init(emptyAt path: String) { self.path = path }

    init(of path: String) {
        self.path = path
        let names = (try? FileManager.default.subpathsOfDirectory(atPath: path)) ?? []
        entries = names.sorted().map { ($0, FileManager.default.contents(atPath: "\(path)/\($0)")) }
    }

    /// Replaces the directory, or the `other` one. Traps on an error, which is one of the test machine.
    func restore(at other: String? = nil) {
        let (files, path) = (FileManager.default, other ?? path)
        try? files.removeItem(atPath: path)
        for (name, contents) in [("", nil)] + entries {
            if let contents {
                try! contents.write(to: URL(filePath: "\(path)/\(name)"))
            } else {
                try! files.createDirectory(
                    atPath: "\(path)/\(name)", withIntermediateDirectories: true)
            }
        }
    }
}
