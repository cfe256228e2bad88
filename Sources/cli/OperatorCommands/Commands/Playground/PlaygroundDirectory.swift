// The state files, lock and subdirectories of a playground.

import FoundationEssentials
import Glibc
import OperatorClient
import SecurityFiles

/// What kvctl remembers of a playground: its plan and the processes it started.
struct PlaygroundState: Codable {
    var version = 1
    var plan: PlaygroundPlan { didSet { version = plan.version } }
    /// The processes that were started, by daemon name. A process may have died since.
    var processes: [String: DaemonProcess] = [:]
    /// Ids that the controller gave to nodes, by name.
    var nodeIDs: [String: Int] = [:]
    /// The nodes that `playground up` leaves stopped because the cluster has removed them.
    var removedNodes: [String]?

    init(plan: PlaygroundPlan) {
        self.plan = plan
        version = plan.version
    }
}

/// The directory of an existing or future playground.
///
/// `playground.json` is for other programs, and `playground-state.json` for kvctl itself. Both are
/// replaced atomically.
struct PlaygroundDirectory {
    /// The absolute path, without a trailing slash.
    let path: String
    /// The directory that holds the daemons' executables.
    let binaries: String

    private static let stateName = "playground-state.json"
    private static let lockName = "playground.lock"
    private static let identityName = "identity"

    init(_ directory: String) throws(Failure) {
        var absolute = directory
        if !absolute.hasPrefix("/") {
            absolute = FileManager.default.currentDirectoryPath + "/" + absolute
        }
        absolute = LocalFiles.realPath(absolute) ?? absolute
        while absolute.count > 1, absolute.hasSuffix("/") { absolute.removeLast() }
        guard !absolute.contains(","), absolute != "/" else {
            throw Failure(.usage, "\(absolute) cannot hold a playground: choose another directory")
        }
        path = absolute
        guard let programPath = LocalFiles.realPath("/proc/self/exe") else {
            throw .system("cannot find kvctl's own path")
        }
        let own = String(
            programPath[..<(programPath.lastIndex(of: "/") ?? programPath.startIndex)])
        // The packages install kvctl in bin, and the daemons in sbin.
        let candidates = own.hasSuffix("/bin") ? [own, "\(own.dropLast(3))sbin"] : [own]
        binaries = candidates.first { access($0 + "/kvnode", X_OK) == 0 } ?? own
    }

    var exists: Bool { access(path, F_OK) == 0 }
    var holdsPlayground: Bool { access(file(PlaygroundFile.fileName), F_OK) == 0 }

    /// The recorded state; nil when there is no playground.
    func state() throws(Failure) -> PlaygroundState? {
        guard let data = FileManager.default.contents(atPath: file(Self.stateName)) else {
            guard !holdsPlayground else {
                throw Failure(.refused, "\(path) has a playground.json but no \(Self.stateName)")
            }
            return nil
        }
        try failing(PlaygroundFile.refuseNewer(data, file(Self.stateName)))
        do {
            return try JSONDecoder().decode(PlaygroundState.self, from: data)
        } catch {
            throw Failure(.refused, "\(file(Self.stateName)) is damaged: \(error)")
        }
    }

    /// The directory with kvctl's copy of the CA root secret, which survives wiping the
    /// controllers.
    var rootSecretDirectory: String { file("authority") }

    func daemons(_ state: PlaygroundState) -> [DaemonPlan] {
        state.plan.daemons(in: path, binaries: binaries)
    }

    /// Writes `playground-state.json` and `playground.json`.
    func save(_ state: PlaygroundState) throws(Failure) {
        let encoder = JSONEncoder()
        encoder.outputFormatting = [.sortedKeys, .prettyPrinted, .withoutEscapingSlashes]
        // A state holds nothing that JSON cannot.
        guard let data = try? encoder.encode(state) else { preconditionFailure("\(state)") }
        try replace(Self.stateName, with: data)
        let text = publicFile(state).json.encoded(pretty: true) + "\n"
        try replace(PlaygroundFile.fileName, with: Data(text.utf8))
    }

    /// Returns the content of `playground.json` for `state`.
    func publicFile(_ state: PlaygroundState) -> PlaygroundFile {
        var file = PlaygroundFile(routers: [], nodes: [], controllers: [])
        if state.version > 1 { file.version = state.version }
        if state.plan.security == .require { file.identity = self.file(Self.identityName) }
        for plan in daemons(state) {
            let pid = state.processes[plan.name]?.pid
            switch plan.kind {
            case .etcd: break
            case .controller:
                file.controllers.append(
                    .init(name: plan.name, pid: pid, rpc: plan.address, admin: plan.admin))
            case .node:
                file.nodes.append(
                    .init(
                        name: plan.name, id: state.nodeIDs[plan.name] ?? 0, pid: pid,
                        rpc: plan.address, admin: plan.admin, data: plan.data, log: plan.log,
                        spare: plan.isSpare))
            case .router:
                file.routers.append(
                    .init(name: plan.name, pid: pid, resp: plan.address, admin: plan.admin))
            case .prometheus:
                file.prometheus = .init(pid: pid, url: plan.url)
            }
        }
        return file
    }

    /// An error if this process runs as root and would create files that the owner of the playground could not use,
    /// otherwise nil.
    var ownershipRefusal: Failure? {
        DirectoryOwnership(path).refusal.map { Failure(.refused, $0) }
    }

    /// Writes the file `name` in the directory of `daemon`.
    func write(_ text: String, to name: String, of daemon: DaemonPlan) throws(Failure) {
        try replace("\(daemon.name)/\(name)", with: Data(text.utf8))
    }

    /// Takes the playground's lock, which excludes other kvctl processes while the returned object lives. Throws
    /// without waiting if another process holds it. The directory must exist.
    func lock() throws(Failure) -> PlaygroundLock {
        try PlaygroundLock(file(Self.lockName))
    }

    /// The playground's subdirectories that exist.
    func folders(_ state: PlaygroundState) -> [String] {
        (daemons(state).map(\.home) + [file("logs"), file(Self.identityName), rootSecretDirectory])
            .filter {
                access($0, F_OK) == 0
            }
    }

    /// Removes the playground's files and its subdirectories except `kept`, and then the directory if it is empty.
    func wipe(_ state: PlaygroundState, keeping kept: [String] = []) throws(Failure) {
        let made =
            folders(state).filter { !kept.contains($0) }
            // The state file goes last: with it, an interrupted wipe can be repeated.
            + [Self.lockName, PlaygroundFile.fileName, Self.stateName].map(file)
        for item in made where access(item, F_OK) == 0 {
            do {
                try FileManager.default.removeItem(atPath: item)
            } catch {
                throw Failure(.failure, "cannot remove \(item): \(error)")
            }
        }
        rmdir(path)
    }

    private func file(_ name: String) -> String { path + "/" + name }

    private func replace(_ name: String, with data: Data) throws(Failure) {
        do {
            try data.write(to: URL(filePath: file(name)), options: .atomic)
        } catch {
            throw Failure(.failure, "cannot write \(file(name)): \(error)")
        }
    }
}

/// An advisory lock on a file, held as long as it lives.
final class PlaygroundLock {
    private let descriptor: Int32

    fileprivate init(_ path: String) throws(Failure) {
        let descriptor = open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0o644)
        guard descriptor >= 0 else { throw .system("cannot open \(path)") }
        guard flock(descriptor, LOCK_EX | LOCK_NB) == 0 else {
            close(descriptor)
            throw Failure(
                .refused, "another kvctl is starting or stopping this playground (\(path))")
        }
        self.descriptor = descriptor
    }

    deinit { close(descriptor) }
}
