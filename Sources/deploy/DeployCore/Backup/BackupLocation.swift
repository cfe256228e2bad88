/// A backup destination or source: an absolute directory, or an `s3://` URL with its options.
public struct BackupLocation: Equatable, Sendable, CustomStringConvertible {
    /// The beginning of the names of the folders in which restored clusters keep their backups.
    public static let restoredPrefix = "restored-"

    /// The directory, or the URL up to its options, without a final slash.
    public let path: String
    private let options: String

    public init(_ text: String) {
        if text.hasPrefix("/") {
            path = "/" + text.split(separator: "/").filter { $0 != "." }.joined(separator: "/")
            options = ""
        } else {
            let head = text.prefix { $0 != "?" }
            path = String(head.hasSuffix("/") ? head.dropLast() : head)
            options = String(text[head.endIndex...])
        }
    }

    public var description: String { path + options }
    public var isDirectory: Bool { path.hasPrefix("/") }

    public func appending(_ folder: String) -> BackupLocation {
        BackupLocation("\(path)/\(folder)\(options)")
    }

    /// Returns the folders of restored clusters, oldest first, in a listing of a destination's entries or objects.
    public static func restoredFolders(among names: [String]) -> [String] {
        Set(names.filter { $0.hasPrefix(restoredPrefix) }.map { String($0.prefix { $0 != "/" }) })
            .sorted()
    }

    /// Returns whether `other` is this location, or the folder of a restored cluster in it. Options are ignored,
    /// because two endpoints can lead to the same bucket.
    func covers(_ other: BackupLocation) -> Bool {
        other.path == path || other.path.hasPrefix(appending(Self.restoredPrefix).path)
    }
}
