// Finds S3 credentials in files and the environment, in the formats of the AWS tools.

import Glibc
import KVBase
import TextDecoding

enum CredentialSource: Hashable {
    case keys(S3Keys)
    case process(CredentialProcess)

    /// Finds credentials in `file`. If that is nil, it tries `$CREDENTIALS_DIRECTORY/backup`, the
    /// environment's AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_SESSION_TOKEN, and the files
    /// of the AWS tools.
    static func find(_ file: String?) throws(DatabaseError) -> CredentialSource {
        if let file { return try read(file, profile: profile) }
        if let directory = variable("CREDENTIALS_DIRECTORY"),
            Glibc.access("\(directory)/backup", F_OK) == 0
        {
            return try read("\(directory)/backup", profile: profile)
        }
        if let key = variable("AWS_ACCESS_KEY_ID"), let secret = variable("AWS_SECRET_ACCESS_KEY") {
            return .keys(S3Keys(access: key, secret: secret, token: variable("AWS_SESSION_TOKEN")))
        }
        let home = variable("HOME") ?? ""
        let shared = [
            variable("AWS_SHARED_CREDENTIALS_FILE") ?? "\(home)/.aws/credentials",
            variable("AWS_CONFIG_FILE") ?? "\(home)/.aws/config",
        ]
        for file in shared {
            guard let values = try? profiles(in: file)[profile ?? "default"] else { continue }
            if let source = try source(values, in: file) { return source }
        }
        throw DatabaseError(
            .unauthenticated,
            "no S3 credentials found: specify a credentials file with kvctl's --credentials or"
                + " a daemon's backup.credentials and data-backup.credentials, or provide"
                + " $CREDENTIALS_DIRECTORY/backup, AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY in the"
                + " environment, or ~/.aws/credentials")
    }

    private static var profile: String? { variable("AWS_PROFILE") }

    private static func variable(_ name: String) -> String? {
        getenv(name).map { String(cString: $0) }.flatMap { $0.isEmpty ? nil : $0 }
    }

    /// Reads the credentials of `profile` (nil for `default`) from an AWS-style file. The file needs no section header.
    /// If no profile is requested and the file has one section, that may have any name.
    static func read(_ file: String, profile: String?) throws(DatabaseError) -> CredentialSource {
        let profiles = try profiles(in: file)
        let isUnambiguous = profiles.count <= 1 && (profile == nil || profiles[""] != nil)
        let name = profile ?? "default"
        guard let values = profiles[name] ?? (isUnambiguous ? profiles.first?.value ?? [:] : nil)
        else {
            throw DatabaseError(
                .invalidRequest,
                "\(file) has no profile [\(name)]: add it, or set AWS_PROFILE to one of the file's profiles"
            )
        }
        guard let source = try source(values, in: file) else {
            throw DatabaseError(
                .invalidRequest,
                "\(file) does not hold aws_access_key_id and aws_secret_access_key, or credential_process"
            )
        }
        return source
    }

    private static func source(_ values: [String: String], in file: String) throws(DatabaseError)
        -> CredentialSource?
    {
        if let key = values["aws_access_key_id"], let secret = values["aws_secret_access_key"] {
            return .keys(S3Keys(access: key, secret: secret, token: values["aws_session_token"]))
        }
        guard let command = values["credential_process"] else { return nil }
        guard let process = CredentialProcess(command) else {
            throw DatabaseError(
                .invalidRequest, "credential_process in \(file) has an unclosed quote")
        }
        return .process(process)
    }

    /// Parses the lines `name = value` below each `[NAME]` or `[profile NAME]`. Those before the
    /// first section get the name "".
    private static func profiles(in file: String) throws(DatabaseError) -> [String: [String:
        String]]
    {
        let bytes = try DirectoryStore.read(file: file)
        let lines: [String]
        do throws(SecretText.Problem) {
            lines = try SecretText.lines(of: bytes)
        } catch {
            // An empty file has no profiles, which the callers report if they need one.
            guard error == .empty else {
                throw DatabaseError(.invalidRequest, "\(file) \(error.message)")
            }
            lines = []
        }
        var profiles: [String: [String: String]] = [:]
        var section = ""
        for line in lines.map(trimmed) {
            if line.hasPrefix("[") {
                let words = line.dropFirst().prefix { $0 != "]" }.split(
                    whereSeparator: \.isWhitespace)
                section = words.dropFirst(words.count > 1 && words[0] == "profile" ? 1 : 0).joined(
                    separator: " ")
                continue
            }
            let pair = line.split(separator: "=", maxSplits: 1).map(trimmed)
            guard pair.count == 2, !line.hasPrefix("#"), !line.hasPrefix(";") else { continue }
            profiles[section, default: [:]][pair[0]] = pair[1]
        }
        return profiles
    }

    private static func trimmed(_ text: some StringProtocol) -> String {
        var rest = Substring(text)
        while rest.first?.isWhitespace == true { rest.removeFirst() }
        while rest.last?.isWhitespace == true { rest.removeLast() }
        return String(rest)
    }
}
