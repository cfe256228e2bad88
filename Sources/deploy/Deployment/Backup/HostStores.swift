// Backup locations as the service user of one host sees them, accessed over SSH.

import DeployCore
import KVBase
import ObjectStore

public struct HostStores: BackupStores {
    /// The hidden kvctl command through which a host accesses S3.
    public static let command = "__store"
    /// The prefix of test objects' names. `HostStores` writes and deletes no other objects.
    public static let probePrefix = "probe-"

    /// Whether a host can read and write a backup location at the current stage of the installation.
    struct Ability {
        /// The service user's UID, or nil before the packages are installed.
        var userID: String?
        var canRead: Bool
        /// Whether the host can test writes under the same conditions as its daemons. False until the packages are
        /// installed, without S3 credentials, or for a directory that `apply` has yet to create or hand over to the
        /// service user.
        var canWrite: Bool
    }

    let session: HostSession
    /// The contents of the S3 credentials file, or nil to use the file installed on the host.
    private let credentials: Bytes?
    private let installedCredentials: [String]

    init(_ session: HostSession, _ host: Topology.Host, credentials: Bytes?) {
        (self.session, self.credentials) = (session, credentials)
        let daemons = host.daemons.filter { $0.role != .router }
        installedCredentials =
            daemons.compactMap { $0.settings["backup.credentials"] }
            + daemons.map { HostPaths.credential("\($0.role.program).backup") }
    }

    public func open(_ location: BackupLocation) -> any ObjectStore { HostStore(self, location) }

    func ability(at location: BackupLocation) throws(DeployError) -> Ability {
        let test: Script =
            location.isDirectory
            ? """
            "${as_service[@]}" test -d \(location.path) || test -d \(location.path) || exit 1
            [ -z "$(find -H \(location.path) -maxdepth 0 -user root -empty)" ]
            """
            : "[ ${#secrets[@]} != 0 ] && kvctl \(Self.command)"
        let result = try run("echo \"$uid\"\n\(test)")
        let userID = result.text.isEmpty ? nil : result.text
        let canWrite = userID != nil && result.status == 0
        return Ability(
            userID: userID, canRead: location.isDirectory || canWrite, canWrite: canWrite)
    }

    /// Runs `script` on the host after `ServiceUser.definitions`. The shell array `secrets` then holds the kvctl flags
    /// that pass the S3 credentials and `key`.
    func run(_ script: Script, key: Bytes? = nil) throws(DeployError) -> CommandResult {
        try session.run(
            """
            \(ServiceUser.definitions)
            share --credentials \(installedCredentials)
            share --key
            \(script)
            """, input: ServiceUser.input([credentials, key]), timeout: .seconds(120))
    }
}

/// One backup location, accessed from a host over SSH. A directory needs only the system's tools, so it can be read
/// before any package is installed.
private final class HostStore: ObjectStore {
    private let host: HostStores
    private let location: BackupLocation

    init(_ host: HostStores, _ location: BackupLocation) {
        (self.host, self.location) = (host, location)
    }

    var description: String { location.description }

    func list() throws(DatabaseError) -> [String] { try list(prefix: "", after: "") }

    func list(prefix: String, after name: String) throws(DatabaseError) -> [String] {
        // A path that seems to be missing may be below a directory that the user cannot enter.
        let output = try perform(
            "list", prefix,
            inDirectory: #"""
                base=$0
                until [ -e "$base" ]; do base=$(dirname "$base"); done
                cd "$base"
                [ "$base" != "$0" ] || find . -mindepth 1 -maxdepth 1 -xtype d -printf '%f/\n' -o -printf '%f\n'
                """#)
        return output.split(separator: 0x0A).map { String(decoding: $0, as: UTF8.self) }
            .filter { $0.hasPrefix(prefix) && $0 > name }.sorted()
    }

    func get(_ name: String, progress: (Int) -> Void) throws(DatabaseError) -> Bytes {
        let bytes = try read(name, atMost: CommandLoop.outputBytesMax)
        guard bytes.count < CommandLoop.outputBytesMax else {
            throw DatabaseError(.tooLarge, "\(name) is too large to be read over SSH")
        }
        return bytes
    }

    func get(_ name: String, _ part: ObjectPart) throws(DatabaseError) -> Bytes {
        let bytes =
            if case .bytes(let range) = part { try read(name, atMost: range.upperBound) } else {
                try get(name)
            }
        return Bytes(bytes[part.range(in: bytes.count)])
    }

    /// Stores a test object, whose content is its name.
    func put(_ name: String, _ bytes: Bytes, progress: (Int) -> Void) throws(DatabaseError) {
        precondition(name.hasPrefix(HostStores.probePrefix) && bytes == Bytes(name.utf8))
        // The daemons' units have this umask.
        _ = try perform(
            "put", name,
            inDirectory: #"umask 077; printf %s "$1" | dd of="$0/$1" conv=excl,fsync status=none"#)
    }

    func delete(_ name: String) throws(DatabaseError) {
        precondition(name.hasPrefix(HostStores.probePrefix))
        _ = try perform("delete", name, inDirectory: #"rm -f "$0/$1""#)
    }

    private func read(_ name: String, atMost count: Int) throws(DatabaseError) -> Bytes {
        try perform("get", name, inDirectory: "head -c \(count) \"$0/$1\"", bytesMax: count)
    }

    /// Runs a store operation on the host and returns its output: kvctl's `operation` for S3, or for a directory
    /// `script`, which gets the directory's path in `$0` and `name` in `$1`. Throws `refused` for an error response
    /// from the S3 server, and `unavailable` for any other failure.
    private func perform(
        _ operation: String, _ name: String, inDirectory script: String,
        bytesMax: Int = CommandLoop.outputBytesMax
    ) throws(DatabaseError) -> Bytes {
        let command: Script =
            location.isDirectory
            ? "sh -ec \(script) \(location.path) \(name)"
            : "kvctl \(HostStores.command) \"${secrets[@]}\" -- \(operation) \(description) \(name)"
        let result: CommandResult
        do throws(DeployError) {
            result = try host.run("\"${as_service[@]}\" \(command) | head -c \(bytesMax)")
        } catch {
            throw DatabaseError(.unavailable, error.message)
        }
        guard result.status == 0 else {
            let isRefused = DeployError.Kind(kvctlStatus: result.status) == .refused
            throw DatabaseError(isRefused ? .refused : .unavailable, result.cause)
        }
        return result.output
    }
}
