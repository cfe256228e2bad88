// The backup that a restore reads.

import KVBase

public struct RestoreSource: Hashable, Sendable {
    public struct Credentials: Hashable, Sendable {
        public var access: String
        public var secret: String
        /// The session token, which is empty unless the credentials are temporary.
        public var token: String

        public init(access: String = "", secret: String = "", token: String = "") {
            self.access = access
            self.secret = secret
            self.token = token
        }
    }

    /// The secrets needed to read the backup. They are held only in memory, and never stored or
    /// logged.
    public struct Secrets: Hashable, Sendable, CustomStringConvertible {
        /// The S3 credentials; empty for a directory.
        public var credentials: Credentials
        /// The lines of an encryption key file; empty for none.
        public var keys: String

        public static let empty = Secrets()

        public init(credentials: Credentials = Credentials(), keys: String = "") {
            self.credentials = credentials
            self.keys = keys
        }

        public var description: String { "(redacted)" }
    }

    /// The cluster that wrote the backup.
    public var cluster: UInt64
    /// The backup's directory or `s3://` URL, which is opened with no credentials or keys other than `secrets`. If
    /// empty, the daemon reads its own backup destination.
    public var location: String
    public var secrets: Secrets
    /// Whether changes after a gap in the backup are restored too.
    public var skipsGaps: Bool

    public init(
        cluster: UInt64, location: String = "", secrets: Secrets = .empty, skipsGaps: Bool = false
    ) {
        self.cluster = cluster
        self.location = location
        self.secrets = secrets
        self.skipsGaps = skipsGaps
    }

    private var texts: [String] {
        let credentials = secrets.credentials
        return [location, credentials.access, credentials.secret, credentials.token, secrets.keys]
    }

    public var encodedBytes: Int { texts.reduce(9) { $0 + 4 + $1.utf8.count } }

    func encode(into writer: inout ByteWriter) {
        writer.write(cluster)
        for text in texts { writer.write(text) }
        writer.write(skipsGaps)
    }

    init(from reader: inout ByteReader) throws(DatabaseError) {
        cluster = try reader.readUInt64()
        location = try reader.readString()
        let credentials = Credentials(
            access: try reader.readString(), secret: try reader.readString(),
            token: try reader.readString())
        secrets = Secrets(credentials: credentials, keys: try reader.readString())
        skipsGaps = try reader.readBool()
    }
}
