// Where the data and metadata backups are within one backup destination.

/// The locations below `backup.destination`, as `ObjectStoreLocation` reads them.
public struct BackupLayout: Hashable, Sendable {
    public let data: String
    public let metadata: String

    /// `destination`: a directory or an `s3://` URL, whose options both locations keep.
    public init(_ destination: String) {
        let query = destination.hasPrefix("s3://") ? destination.firstIndex(of: "?") : nil
        let path = destination[..<(query ?? destination.endIndex)]
        let options = destination[path.endIndex...]
        let separator = path.hasSuffix("/") ? "" : "/"
        data = "\(path)\(separator)data\(options)"
        metadata = "\(path)\(separator)metadata\(options)"
    }
}
