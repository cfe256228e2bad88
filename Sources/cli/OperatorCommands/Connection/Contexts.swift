// `contexts.json`: saved clusters and the identity for each. `kvctl user login` writes it.

import FoundationEssentials
import Glibc

struct Contexts: Codable {
    struct Context: Codable {
        /// RPC addresses of the cluster's controllers.
        var controllers: [String]
        /// The directory of the client certificate, or nil if the cluster needs none.
        var identity: String?
        /// The absolute path of the topology file that was last applied from this machine.
        var topology: String?
    }

    /// The name of the default context.
    var current: String?
    var contexts: [String: Context] = [:]

    /// The configuration directory, which holds `contexts.json` and the certificates.
    static var directory: String {
        if let path = getenv("XDG_CONFIG_HOME"), path.pointee != 0 {
            return String(cString: path) + "/rangekeeper"
        }
        let home =
            getenv("HOME").map { String(cString: $0) }
            ?? getpwuid(getuid()).map { String(cString: $0.pointee.pw_dir) } ?? "/"
        return home + "/.config/rangekeeper"
    }

    private static var path: String { directory + "/contexts.json" }

    /// Reads `contexts.json`. A missing file counts as empty.
    static func read() throws(Failure) -> Contexts {
        guard let data = FileManager.default.contents(atPath: path) else { return Contexts() }
        do { return try JSONDecoder().decode(Contexts.self, from: data) } catch {
            throw Failure(
                .refused, "\(path) is damaged: fix it, or delete it and run kvctl user login")
        }
    }

    /// Writes the contexts to `contexts.json`, replacing the file atomically.
    func write() throws(Failure) {
        let encoder = JSONEncoder()
        encoder.outputFormatting = [.prettyPrinted, .sortedKeys, .withoutEscapingSlashes]
        try Self.makeDirectory()
        do {
            try encoder.encode(self).write(to: URL(fileURLWithPath: Self.path), options: .atomic)
        } catch {
            throw Failure(.failure, "cannot write \(Self.path): \(error)")
        }
    }

    static func makeDirectory() throws(Failure) {
        try LocalFiles.createDirectory(directory, attributes: [.posixPermissions: 0o700])
    }

    /// Returns the name of a saved context with exactly these controller addresses, preferring the default context.
    /// Returns nil if there is none.
    func name(of controllers: [String]) -> String? {
        let known = contexts.keys.filter { contexts[$0]?.controllers == controllers }.sorted()
        return known.first { $0 == current } ?? known.first
    }

    /// Returns the context that `--context` or `KVCTL_CONTEXT` names, or else the default context, or nil if there is
    /// no default. Throws if the chosen context does not exist.
    func chosen(_ invocation: Invocation) throws(Failure) -> (name: String, context: Context)? {
        let named =
            invocation.string("context") ?? getenv("KVCTL_CONTEXT").map { String(cString: $0) }
        guard let name = named ?? current else { return nil }
        guard let context = contexts[name] else {
            let known = contexts.keys.sorted().joined(separator: ", ")
            throw Failure(
                .refused,
                "there is no context \(name)"
                    + (known.isEmpty ? "; kvctl user login creates one" : "; available: \(known)"))
        }
        return (name, context)
    }
}
