// A support bundle: a snapshot of the cluster's diagnostics, as files.

import AdminAPI
import FoundationEssentials
import Glibc
import KVBase
import OperatorClient
import Threads

/// Collects diagnostics from the active controller and every daemon. A request that fails is recorded with its
/// reason, and does not stop the collection.
struct DebugBundle {
    struct File: Sendable {
        /// The file's path in the bundle.
        var name: String
        var text: String
    }

    struct Gap: Sendable {
        var name: String
        var reason: String
    }

    struct Daemon: Sendable {
        var name: String
        var admin: String
        /// The path of the daemon's log file, if that is known and on this machine.
        var log: String?
    }

    /// The admin requests whose responses go into the bundle, by file name. None returns a secret or a record's value.
    private static let requests: [(file: String, request: any APIRequest)] = [
        ("status", API.Status()), ("doctor", API.Doctor()), ("nodes", API.ListNodes()),
        ("groups", API.ListGroups()), ("tables", API.ListTables()), ("shards", API.ListShards()),
        ("top", API.Top(limit: 100)), ("operations", API.ListOperations()),
        ("why", API.ListDecisions(limit: 1_000)), ("audit", API.ListAudit(limit: 1_000)),
        ("story", API.ListEvents(limit: 1_000)), ("heat", API.Heat(limit: 100)),
        ("config", API.ListSettings()), ("backup", API.BackupStatus()),
        ("metadata", API.ShowMetadataBackend()),
    ]
    private static let daemonsAtOnce = 8
    private static let logBytesMax = 1 << 20

    private(set) var files: [File] = []
    private(set) var gaps: [Gap] = []

    mutating func addDaemons(
        of cluster: Cluster, playground: String?, progress: @escaping @Sendable (String) -> Void
    ) {
        var status: StatusView?
        for (file, request) in Self.requests {
            progress("querying the controller: \(file)")
            do throws(Failure) {
                let response = try cluster.document(request)
                if request is API.Status { status = try? response.decoded(as: StatusView.self) }
                add("cluster/\(file).json", response.encoded(pretty: true) + "\n")
            } catch {
                gaps.append(Gap(name: "cluster/\(file).json", reason: error.message))
            }
        }
        let daemons = Self.daemons(status, directory: playground)
        if daemons.isEmpty {
            gaps.append(
                Gap(
                    name: "daemons",
                    reason: "daemon addresses are unknown because no controller is reachable"))
        }
        let (timeout, identity) = (cluster.timeout, cluster.controllers.identity)
        let parts = inParallel(
            daemons, atOnce: Self.daemonsAtOnce,
            progress: { progress("queried \($0) of \(daemons.count) daemons") },
            { Self.collect($0, identity, timeout: timeout) })
        for part in parts {
            files += part.files
            gaps += part.gaps
        }
    }

    mutating func add(_ name: String, _ text: String) {
        files.append(File(name: name, text: text))
    }

    mutating func addGap(_ name: String, reason: String) {
        gaps.append(Gap(name: name, reason: reason))
    }

    mutating func redactKeys(keepsLogs: Bool) {
        let collected = files
        files = []
        for file in collected {
            if let text = KeyRedaction.redact(file, keepsLogs: keepsLogs) {
                add(file.name, text)
            } else {
                gaps.append(
                    Gap(name: file.name, reason: "may contain keys; --with-keys includes it"))
            }
        }
    }

    /// Returns the bundle's `summary.json`, which lists the collected and the missing files.
    func summary(madeAt: String, by program: String) -> JSONValue {
        [
            "madeAt": .string(madeAt), "by": .string(program),
            "files": .array(files.map { .string($0.name) }),
            "missing": .array(
                gaps.map { ["name": .string($0.name), "reason": .string($0.reason)] }),
        ]
    }

    /// Fetches one daemon's health, metrics and all pages of `/debug`.
    private static func collect(
        _ daemon: Daemon, _ identity: ClientIdentity?, timeout: Double
    ) -> (files: [File], gaps: [Gap]) {
        var files: [File] = []
        var gaps: [Gap] = []
        func fetch(_ path: String, _ name: String) -> String? {
            do throws(ClientError) {
                let page = try AdminPage.get(
                    path, from: daemon.admin, identity: identity,
                    deadline: Deadline(seconds: timeout))
                guard page.status != 401, page.status != 403 else {
                    throw ClientError(.answered(.unauthenticated), page.body)
                }
                files.append(File(name: "\(daemon.name)/\(name)", text: page.body))
                return page.body
            } catch {
                gaps.append(Gap(name: "\(daemon.name)/\(name)", reason: error.message))
                return nil
            }
        }
        if fetch("/readyz", "readyz.json") != nil {
            _ = fetch("/livez", "livez.json")
            _ = fetch("/metrics", "metrics.txt")
            let index = fetch("/debug/", "debug.json").flatMap {
                JSONValue(parsing: Array($0.utf8))
            }
            for page in index?["pages"].elements.compactMap(\.string) ?? [] {
                let words = page.split(separator: "/").joined(separator: "-")
                _ = fetch(page, words + ".json")
            }
        }
        if let log = daemon.log.flatMap({ LocalFiles.tail(of: $0, bytesMax: logBytesMax) }) {
            files.append(File(name: "\(daemon.name)/log.txt", text: log))
        }
        return (files, gaps)
    }

    /// Returns the daemons listed in the playground file in `directory` or, without such a file, in the controller's
    /// `status`.
    static func daemons(_ status: StatusView?, directory: String?) -> [Daemon] {
        if let directory, let file = try? PlaygroundFile(directory: directory) {
            let addresses: [(name: String, admin: String)] =
                file.controllers.map { ($0.name, $0.admin) }
                + file.routers.map { ($0.name, $0.admin) }
                + file.nodes.map { ($0.name, $0.admin) }
            return addresses.map {
                Daemon(name: $0.name, admin: $0.admin, log: "\(directory)/logs/\($0.name).log")
            }
        }
        guard let status else { return [] }
        return Cluster.daemons(in: status).map {
            Daemon(name: $0.name, admin: $0.admin, log: nil)
        }
    }

    // MARK: Packing

    /// Packs the collected files into a gzipped tar archive at `path`, under a top-level folder called `name`.
    func pack(into path: String, name: String) throws(Failure) {
        // Inherited by tar, so that the archive is private from its creation.
        let previousMask = umask(0o077)
        defer { umask(previousMask) }
        // Another user could prepare a folder whose name is predictable, and read what is written there.
        let parent = FileManager.default.temporaryDirectory.path
        var template = Array("\(parent)/\(name)-XXXXXX".utf8CString)
        let created = template.withUnsafeMutableBufferPointer {
            mkdtemp($0.baseAddress!).map { String(cString: $0) }
        }
        guard let folder = created else { throw .system("cannot create a folder in \(parent)") }
        defer { try? FileManager.default.removeItem(atPath: folder) }
        do {
            for file in files {
                let path = "\(folder)/\(name)/\(file.name)"
                let parent = String(path[..<(path.lastIndex(of: "/") ?? path.startIndex)])
                try FileManager.default.createDirectory(
                    atPath: parent, withIntermediateDirectories: true,
                    attributes: [.posixPermissions: 0o700])
                try Data(file.text.utf8).write(to: URL(fileURLWithPath: path))
            }
        } catch {
            throw Failure(.failure, "cannot write to \(folder): \(error)")
        }
        try Self.tar(["tar", "-C", folder, "-czf", path, name])
    }

    private static func tar(_ words: [String]) throws(Failure) {
        var arguments = words.map { strdup($0) as UnsafeMutablePointer<CChar>? }
        defer { for word in arguments { free(word) } }
        arguments.append(nil)
        var pid: pid_t = 0
        let error = posix_spawnp(&pid, "tar", nil, nil, arguments, environ)
        guard error == 0 else {
            throw Failure(.failure, "cannot start tar: \(String(cString: strerror(error)))")
        }
        var status: Int32 = 0
        while waitpid(pid, &status, 0) < 0, errno == EINTR {}
        // tar has already printed the cause.
        guard status == 0 else { throw Failure(.failure, "tar could not pack the files") }
    }
}
