import KVBase
import ObjectStore

/// The locations of the data and metadata backups: `data` and `metadata` below `backup.destination`.
public struct BackupLayout: Hashable, Sendable {
    public let data: String
    public let metadata: String

    /// `destination` is a directory or an `s3://` URL. A URL's query options are appended to both locations.
    public init(_ destination: String) {
        let query = destination.hasPrefix("s3://") ? destination.firstIndex(of: "?") : nil
        let path = destination[..<(query ?? destination.endIndex)]
        let options = destination[path.endIndex...]
        // A URL without a bucket must stay invalid.
        let separator = path.hasSuffix("/") && path != "s3://" ? "" : "/"
        data = "\(path)\(separator)data\(options)"
        metadata = "\(path)\(separator)metadata\(options)"
    }

    /// Throws if `destination` is empty, a file, or a URL of an unknown kind.
    public init(checking destination: String) throws(DatabaseError) {
        if !destination.hasPrefix("s3://") { _ = try ObjectStoreLocation.open(destination) }
        self.init(destination)
    }
}
