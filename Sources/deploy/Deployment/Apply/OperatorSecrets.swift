// The secrets that a topology file refers to, read on the operator's machine.

import DeployCore
import Glibc
import KVBase
import TextDecoding

struct OperatorSecrets: Sendable {
    static let credentialsKey = "backup.credentials"
    private static let bytesMax = 64 << 10

    private var secrets: [(source: Topology.SecretSource, content: Bytes)] = []

    /// Reads the secrets that the topology refers to. Each source is read once, since it may be a pipe.
    init(_ topology: Topology) throws(DeployError) {
        let references = topology.secretReferences
        for source in topology.hosts.flatMap({ topology.desired($0).secrets }).map(\.source)
        where self[source].isEmpty {
            let keys = references.filter { $0.source == source }.map(\.key)
            let content = try Self.read(source, key: keys.joined(separator: ", "))
            let isPassword = references.contains { $0.source == source && $0.isPassword }
            secrets.append(
                (source, isPassword ? try Self.password(in: content, key: keys[0]) : content))
        }
    }

    subscript(source: Topology.SecretSource) -> Bytes {
        secrets.first { $0.source == source }?.content ?? []
    }

    /// Returns the content that was read from `source`, or nil if `source` is nil or was not read.
    func content(of source: Topology.SecretSource?) -> Bytes? {
        source.map { self[$0] }.flatMap { $0.isEmpty ? nil : $0 }
    }

    /// Returns why the topology's secrets cannot be read, by their key in the file. It skips the backup credentials,
    /// which the test of the destination reads, and pipes and terminals, which could block or lose their content.
    static func problems(in topology: Topology) -> [String: String] {
        var problems: [String: String] = [:]
        for reference in topology.secretReferences
        where reference.key != credentialsKey && !isStream(reference.source) {
            do throws(DeployError) {
                let content = try read(reference.source, key: reference.key)
                if reference.isPassword { _ = try password(in: content, key: reference.key) }
            } catch {
                problems[reference.key] = error.message
            }
        }
        return problems
    }

    /// Reads a secret. An error begins with `key`, which says where the topology file refers to the secret.
    static func read(_ source: Topology.SecretSource, key: String) throws(DeployError) -> Bytes {
        do throws(DeployError) {
            return try load(source)
        } catch {
            throw DeployError(error.kind, "\(key): \(error.message)")
        }
    }

    /// Returns the bare password or token, because Prometheus and Alertmanager send whatever their files contain.
    private static func password(in content: Bytes, key: String) throws(DeployError) -> Bytes {
        do throws(SecretText.Problem) {
            return Bytes(try SecretText.line(of: content).utf8)
        } catch {
            throw DeployError(.refused, "\(key): the file or variable \(error.message)")
        }
    }

    private static func isStream(_ source: Topology.SecretSource) -> Bool {
        guard case .file(let path) = source else { return false }
        var status = stat()
        guard stat(path, &status) == 0 else { return false }
        let kind = status.st_mode & S_IFMT
        return kind == S_IFIFO || kind == S_IFCHR
    }

    private static func load(_ source: Topology.SecretSource) throws(DeployError) -> Bytes {
        let (content, name): (Bytes, String)
        switch source {
        case .file(let path):
            (content, name) = (try HostSession.contents(of: path), "the file \(path)")
        case .environment(let variable):
            content = getenv(variable).map { Bytes(String(cString: $0).utf8) } ?? []
            name = "the environment variable \(variable)"
        }
        guard !content.isEmpty else { throw DeployError(.refused, "\(name) holds no secret") }
        guard content.count <= bytesMax else {
            throw DeployError(.refused, "\(name) is too large for a secret")
        }
        return content
    }
}
