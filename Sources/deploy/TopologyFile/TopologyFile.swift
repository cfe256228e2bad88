// Loads a topology file.
import DeployCore
import Glibc
import KVBase

public enum TopologyFile {
    static let bytesMax = 1 << 20

    public static func isSSHDestination(_ text: String) -> Bool {
        !text.isEmpty && !TextRule.containsPassword(text) && TextRule.ssh.violation(by: text) == nil
    }

    /// Reads and validates a topology file. `warn` gets each warning. The file is read only once, because it may
    /// be a pipe.
    public static func load(_ path: String, warn: (String) -> Void = { _ in })
        throws(TopologyError) -> Topology
    {
        func unreadable() -> TopologyError {
            let hint = errno == ENOENT ? "; `kvctl cluster init` creates a topology file" : ""
            let message = String(cString: strerror(errno)) + hint
            return TopologyError(
                path: path, problems: [Problem(kind: .unreadable, line: nil, message: message)])
        }
        guard let file = fopen(path, "re") else { throw unreadable() }
        defer { fclose(file) }
        var content = Bytes(repeating: 0, count: bytesMax + 1)
        let count = Int(fread(&content, 1, bytesMax + 1, file))
        guard ferror(file) == 0 else { throw unreadable() }
        return try parse(Bytes(content[..<count]), path: path, warn: warn)
    }

    public static func parse(_ text: String, path: String = "cluster.yaml") throws(TopologyError)
        -> Topology
    {
        try parse(Bytes(text.utf8), path: path)
    }

    /// Parses a topology file. Relative paths in it are resolved against the directory of `path`.
    public static func parse(_ content: Bytes, path: String, warn: (String) -> Void = { _ in })
        throws(TopologyError) -> Topology
    {
        try decode(document(content, path: path), path: path, warn: warn)
    }

    private static func document(_ content: Bytes, path: String) throws(TopologyError) -> YAMLNode {
        do throws(Problem) {
            guard content.count <= bytesMax else {
                throw Problem(kind: .limit, line: nil, message: "the file is larger than 1 MiB")
            }
            return try YAMLParser.document(content)
        } catch {
            throw TopologyError(path: path, problems: [error])
        }
    }

    private static func decode(_ root: YAMLNode, path: String, warn: (String) -> Void)
        throws(TopologyError) -> Topology
    {
        let reader = FieldReader()
        let decoder = TopologyDecoder(
            reader: reader, directory: path.lastIndex(of: "/").map { String(path[...$0]) } ?? "",
            home: getenv("HOME").map { String(cString: $0) })
        let topology = decoder.topology(root)
        guard reader.problems.isEmpty else {
            let problems = reader.problems.sorted { $0.line ?? .max < $1.line ?? .max }
            throw TopologyError(path: path, problems: problems)
        }
        for (line, message) in reader.warnings { warn("\(path):\(line): \(message)") }
        return topology
    }
}
