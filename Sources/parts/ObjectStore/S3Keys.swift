// The keys for an object store, from files and the environment as other tools have them; never from
// a server.

import Glibc
import KVBase

public struct S3Keys: Hashable, Sendable {
    public var access: String
    public var secret: String
    /// Of the keys of a role, which end.
    public var token: String?

    public init(access: String, secret: String, token: String? = nil) {
        self.access = access
        self.secret = secret
        self.token = token
    }

    /// From `file`; when that is nil from `$CREDENTIALS_DIRECTORY/backup`, the environment's
    /// AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_SESSION_TOKEN, or the files of the AWS
    /// tools.
    public static func find(_ file: String?) throws(DatabaseError) -> S3Keys {
        if let file { return try read(file, profile: profile, isOwn: true) }
        if let directory = variable("CREDENTIALS_DIRECTORY"),
            Glibc.access("\(directory)/backup", F_OK) == 0
        {
            return try read("\(directory)/backup", profile: profile, isOwn: true)
        }
        if let key = variable("AWS_ACCESS_KEY_ID"), let secret = variable("AWS_SECRET_ACCESS_KEY") {
            return S3Keys(access: key, secret: secret, token: variable("AWS_SESSION_TOKEN"))
        }
        let home = variable("HOME") ?? ""
        let shared = [
            (variable("AWS_SHARED_CREDENTIALS_FILE") ?? "\(home)/.aws/credentials", profile),
            (
                variable("AWS_CONFIG_FILE") ?? "\(home)/.aws/config",
                profile == "default" ? profile : "profile \(profile)"
            ),
        ]
        for (file, section) in shared where Glibc.access(file, R_OK) == 0 {
            if let keys = try? read(file, profile: section, isOwn: false) { return keys }
        }
        throw DatabaseError(
            .unauthenticated,
            "no S3 credentials found: specify a credentials file with kvctl's --credentials or"
                + " a daemon's backup.credentials and data-backup.credentials, or provide"
                + " $CREDENTIALS_DIRECTORY/backup, AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY in the"
                + " environment, or ~/.aws/credentials")
    }

    private static var profile: String { variable("AWS_PROFILE") ?? "default" }

    private static func variable(_ name: String) -> String? {
        getenv(name).map { String(cString: $0) }.flatMap { $0.isEmpty ? nil : $0 }
    }

    /// Lines `name = value` below `[profile]`. In a file of our own, which has no other purpose,
    /// that may be missing.
    private static func read(
        _ file: String, profile: String, isOwn: Bool
    ) throws(DatabaseError) -> S3Keys {
        let text = String(decoding: try DirectoryStore.read(file: file), as: UTF8.self)
        var all: [String: String] = [:]
        var named: [String: String] = [:]
        var section = ""
        for line in text.split(whereSeparator: \.isNewline).map(trimmed) {
            if line.hasPrefix("["), line.hasSuffix("]") {
                section = trimmed(line.dropFirst().dropLast())
            }
            let pair = line.split(separator: "=", maxSplits: 1).map(trimmed)
            guard pair.count == 2, !line.hasPrefix("#"), !line.hasPrefix(";") else { continue }
            all[pair[0]] = pair[1]
            if section == profile { named[pair[0]] = pair[1] }
        }
        let values = named.isEmpty && isOwn ? all : named
        guard let key = values["aws_access_key_id"], let secret = values["aws_secret_access_key"]
        else {
            throw DatabaseError(
                .invalidRequest,
                "\(file) does not hold aws_access_key_id and aws_secret_access_key")
        }
        return S3Keys(access: key, secret: secret, token: values["aws_session_token"])
    }

    private static func trimmed(_ text: some StringProtocol) -> String {
        var rest = Substring(text)
        while rest.first?.isWhitespace == true { rest.removeFirst() }
        while rest.last?.isWhitespace == true { rest.removeLast() }
        return String(rest)
    }
}
