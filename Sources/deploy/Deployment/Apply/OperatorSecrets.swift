// The secrets that a topology file refers to, read on the operator's machine.

import DeployCore
import Glibc
import KVBase

struct OperatorSecrets: Sendable {
    private static let bytesMax = 64 << 10

    private var secrets: [(source: Topology.SecretSource, content: Bytes)] = []

    /// Reads the secrets that the topology refers to. Each source is read once, since it may be a pipe.
    init(_ topology: Topology) throws(DeployError) {
        for source in topology.hosts.flatMap({ topology.desired($0).secrets }).map(\.source)
        where self[source].isEmpty {
            secrets.append((source, try Self.read(source)))
        }
    }

    subscript(source: Topology.SecretSource) -> Bytes {
        secrets.first { $0.source == source }?.content ?? []
    }

    /// Returns the content that was read from `source`, or nil if `source` is nil or was not read.
    func content(of source: Topology.SecretSource?) -> Bytes? {
        source.map { self[$0] }.flatMap { $0.isEmpty ? nil : $0 }
    }

    static func read(_ source: Topology.SecretSource) throws(DeployError) -> Bytes {
        let (content, name): (Bytes, String)
        switch source {
        case .file(let path): (content, name) = (try HostSession.contents(of: path), path)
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
