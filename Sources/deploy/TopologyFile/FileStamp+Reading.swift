// Reduces a topology file to its entries, so that two files compare equal regardless of comments, layout and order.
import DeployCore
import Glibc

extension FileStamp {
    /// The top-level keys that do not count as content of the file. `apply` compares the packages with the installed
    /// ones anyway, and their directory may differ from one CI job to the next.
    private static let ignoredKeys = ["packages", "version"]

    /// Creates the stamp of a topology file from its parsed document `root`, its `path`, and the modification time of
    /// the open `descriptor` from which it was read.
    init(_ root: YAMLNode, path: String, descriptor: Int32) {
        var (status, now) = (stat(), timespec())
        clock_gettime(CLOCK_REALTIME, &now)
        let isFile = fstat(descriptor, &status) == 0 && status.st_mode & S_IFMT == S_IFREG
        // A time in the future would make every later edit look older.
        let modified = min(Self.milliseconds(isFile ? status.st_mtim : now), Self.milliseconds(now))
        self.init(entries: Self.entries(of: root), place: Self.place(of: path), modified: modified)
    }

    /// Flattens the document into `path=value` strings: one for each scalar in a mapping, and one for each element of a
    /// list, such as a host. `ignoredKeys` and keys that start with `x-` are left out.
    static func entries(of root: YAMLNode) -> [String] {
        fields(of: root).filter { !ignoredKeys.contains($0.key) }
            .flatMap { entries(of: $0.node, at: $0.key) }
    }

    private static func entries(of node: YAMLNode, at path: String) -> [String] {
        switch node.value {
        case .mapping: fields(of: node).flatMap { entries(of: $0.node, at: "\(path)/\($0.key)") }
        case .sequence(let elements): elements.map { "\(path)=\(text(of: $0))" }
        case .scalar: ["\(path)=\(text(of: node))"]
        // Under `settings`, an empty section means nothing, but an empty setting restores a default.
        case .null: path.count { $0 == "/" } > 1 ? [path] : []
        }
    }

    private static func text(of node: YAMLNode) -> String {
        switch node.value {
        case .null: "~"
        case .scalar(let text): "\(text.utf8.count):\(text)"
        case .sequence(let elements): "[\(elements.map(text).joined(separator: ","))]"
        case .mapping:
            "{\(fields(of: node).map { "\($0.key)=\(text(of: $0.node))" }.sorted().joined(separator: ","))}"
        }
    }

    private static func fields(of node: YAMLNode) -> [Field] {
        guard case .mapping(let entries) = node.value else { return [] }
        return entries.filter { !$0.key.hasPrefix("x-") }
    }

    private static func place(of path: String) -> String {
        var machine = [CChar](repeating: 0, count: 256)
        gethostname(&machine, machine.count - 1)
        let resolved = realpath(path, nil)
        defer { free(resolved) }
        let name = String(validating: machine.prefix { $0 != 0 }, as: UTF8.self) ?? ""
        return "\(name):\(resolved.map { String(cString: $0) } ?? path)"
    }

    private static func milliseconds(_ time: timespec) -> Int64 {
        min(max(Int64(time.tv_sec), 0), 1 << 40) * 1_000 + Int64(time.tv_nsec) / 1_000_000
    }
}
