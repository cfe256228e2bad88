// Opens the store that a setting or a flag names: a directory or an S3 URL.

import Glibc
import KVBase

public enum ObjectStoreLocation {
    /// Opens the store that `text` names. Keys of S3 come from the file `credentials`, or from
    /// where `CredentialSource` finds them; without any it throws `.unauthenticated`.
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
        return try S3Store(try settings(text), try S3Credentials(file: credentials))
    }

    public static func settings(_ text: String) throws(DatabaseError) -> S3Store.Settings {
        try S3Store.Settings(text)
    }
}
