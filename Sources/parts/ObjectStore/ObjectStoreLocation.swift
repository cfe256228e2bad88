// From the words of a setting or a flag to a store: a directory, or
// `s3://BUCKET/PREFIX?endpoint=URL&region=NAME&ca=FILE`.

import Glibc
import KVBase

public enum ObjectStoreLocation {
    /// Opens the store that `text` names. Keys of S3 come from the file `credentials`, or from
    /// where `S3Keys` finds them; without any it throws `.unauthenticated`.
    ///
    /// A directory is made when it is first used, with `creates`, if its parent exists.
    public static func open(
        _ text: String, credentials: String? = nil, creates: Bool = false
    ) throws(DatabaseError) -> any ObjectStore {
        guard text.hasPrefix("s3://") else {
            guard !text.contains("://") else {
                throw DatabaseError(
                    .invalidRequest,
                    "the backup destination must be a directory or s3://..., not '\(text)'")
            }
            var found = stat()
            guard !text.isEmpty, stat(text, &found) != 0 || found.st_mode & S_IFMT == S_IFDIR else {
                throw DatabaseError(
                    .invalidRequest,
                    "the backup destination must be a directory or s3://...: "
                        + (text.isEmpty ? "none was given" : "'\(text)' is a file"))
            }
            return DirectoryStore(path: text, creates: creates)
        }
        return try S3Store(try settings(text)) { () throws(DatabaseError) in
            try S3Keys.find(credentials)
        }
    }

    public static func settings(_ text: String) throws(DatabaseError) -> S3Store.Settings {
        let parts = text.dropFirst(5).split(separator: "?", maxSplits: 1)
        let path = (parts.first ?? "").split(
            separator: "/", maxSplits: 1, omittingEmptySubsequences: false)
        guard let bucket = path.first, !bucket.isEmpty else {
            throw DatabaseError(.invalidRequest, "invalid S3 URL: '\(text)' names no bucket")
        }
        var prefix = path.count > 1 ? String(path[1]) : ""
        if !prefix.isEmpty, !prefix.hasSuffix("/") { prefix += "/" }
        var endpoint: String?
        var region = "us-east-1"
        var authority: String?
        for option in parts.count > 1 ? parts[1].split(separator: "&") : [] {
            let pair = option.split(separator: "=", maxSplits: 1).map(String.init)
            guard pair.count == 2 else {
                throw DatabaseError(
                    .invalidRequest, "invalid S3 URL: option '\(option)' in '\(text)' has no value")
            }
            switch pair[0] {
            case "endpoint": endpoint = pair[1]
            case "region": region = pair[1]
            case "ca": authority = pair[1]
            default:
                throw DatabaseError(
                    .invalidRequest,
                    "invalid S3 URL: option '\(pair[0])' in '\(text)' is not one of endpoint, region, ca"
                )
            }
        }
        var url = endpoint ?? "https://s3.\(region).amazonaws.com"
        guard url.hasPrefix("http://") || url.hasPrefix("https://") else {
            throw DatabaseError(
                .invalidRequest,
                "the endpoint in '\(text)' must begin with http:// or https://"
            )
        }
        while url.hasSuffix("/") { url.removeLast() }
        var settings = S3Store.Settings(
            endpoint: url, bucket: String(bucket), prefix: prefix, region: region)
        settings.authorityFile = authority
        return settings
    }
}
