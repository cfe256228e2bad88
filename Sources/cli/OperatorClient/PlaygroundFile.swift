// `playground.json`: what runs in a playground directory, and where.

import FoundationEssentials
import SecurityCore
import SecurityFiles

/// The content of `DIR/playground.json`. Addresses are `host:port`; a pid is that of the daemon
/// itself, null while it is stopped.
public struct PlaygroundFile: Decodable, Hashable, Sendable {
    public struct Router: Decodable, Hashable, Sendable {
        public var name: String
        public var pid: Int32?
        public var resp: String
        public var admin: String

        public init(name: String, pid: Int32?, resp: String, admin: String) {
            self.name = name
            self.pid = pid
            self.resp = resp
            self.admin = admin
        }
    }

    public struct Node: Decodable, Hashable, Sendable {
        public var name: String
        /// The ID that the controller assigned, or 0 until the node has registered.
        public var id: Int
        public var pid: Int32?
        public var rpc: String
        public var admin: String
        public var data: [String]
        public var log: String
        public var spare: Bool

        public init(
            name: String, id: Int, pid: Int32?, rpc: String, admin: String, data: [String],
            log: String, spare: Bool
        ) {
            self.name = name
            self.id = id
            self.pid = pid
            self.rpc = rpc
            self.admin = admin
            self.data = data
            self.log = log
            self.spare = spare
        }
    }

    public struct Controller: Decodable, Hashable, Sendable {
        public var name: String
        public var pid: Int32?
        public var rpc: String
        public var admin: String

        public init(name: String, pid: Int32?, rpc: String, admin: String) {
            self.name = name
            self.pid = pid
            self.rpc = rpc
            self.admin = admin
        }
    }

    public struct Prometheus: Decodable, Hashable, Sendable {
        public var pid: Int32?
        /// The base URL of the Prometheus server.
        public var url: String

        public init(pid: Int32?, url: String) {
            self.pid = pid
            self.url = url
        }
    }

    public var routers: [Router]
    public var nodes: [Node]
    public var controllers: [Controller]
    /// The playground's Prometheus server; nil, and omitted from the file, if it runs none.
    public var prometheus: Prometheus?
    /// The directory of the client certificate; nil, and omitted from the file, if none is needed.
    public var identity: String?

    /// The version of the file's format. It is nil, and omitted from the file, in version 1.
    public var version: Int?

    public static let fileName = "playground.json"
    /// The newest readable version of this file and of kvctl's state file. Version 2 has zones and added nodes.
    public static let newestVersion = 2

    public init(routers: [Router], nodes: [Node], controllers: [Controller]) {
        self.routers = routers
        self.nodes = nodes
        self.controllers = controllers
    }

    /// Reads `playground.json` in `directory`. Throws if it is missing, damaged or in a newer format.
    public init(directory: String) throws(ClientError) {
        let path = directory + "/" + Self.fileName
        guard let data = FileManager.default.contents(atPath: path) else {
            throw ClientError(.notFound, "there is no playground in \(directory): no \(path)")
        }
        try Self.refuseNewer(data, path)
        do {
            self = try JSONDecoder().decode(PlaygroundFile.self, from: data)
        } catch {
            throw ClientError(.notFound, "\(path) is damaged: \(error)")
        }
    }

    /// The directory of the client certificate for the cluster in `directory`; nil if none is needed. If authentication
    /// was required after the playground was created, a controller's certificate is used.
    public func identity(in directory: String) -> String? {
        identity
            ?? controllers.map { "\(directory)/\($0.name)/data/security" }.first { path in
                let files = SecurityDirectory([path])
                return files.readState()?.mode == .require && (try? files.read()) != nil
            }
    }

    /// Throws `.newer` if a later release wrote the file. Call it before decoding, which could fail with a less helpful
    /// error.
    public static func refuseNewer(_ data: Data, _ path: String) throws(ClientError) {
        struct Head: Decodable { var version: Int? }
        let head = try? JSONDecoder().decode(Head.self, from: data)
        guard let found = head?.version, found > newestVersion else { return }
        throw ClientError(
            .newer,
            "\(path) has version \(found), this kvctl reads up to \(newestVersion): use a later one. "
                + "Nothing was changed")
    }
}

extension PlaygroundFile {
    /// The content of `playground.json`. A nil pid is written as null; `prometheus`, `identity` and `version` are
    /// omitted if nil.
    public var json: JSONValue {
        var fields: [String: JSONValue] = [
            "routers": .array(
                routers.map {
                    [
                        "name": .string($0.name), "pid": Self.json($0.pid),
                        "resp": .string($0.resp), "admin": .string($0.admin),
                    ]
                }),
            "nodes": .array(
                nodes.map {
                    [
                        "name": .string($0.name), "id": .integer(Int64($0.id)),
                        "pid": Self.json($0.pid), "rpc": .string($0.rpc),
                        "admin": .string($0.admin), "data": .array($0.data.map { .string($0) }),
                        "log": .string($0.log), "spare": .bool($0.spare),
                    ]
                }),
            "controllers": .array(
                controllers.map {
                    [
                        "name": .string($0.name), "pid": Self.json($0.pid),
                        "rpc": .string($0.rpc), "admin": .string($0.admin),
                    ]
                }),
        ]
        if let prometheus {
            fields["prometheus"] = [
                "pid": Self.json(prometheus.pid), "url": .string(prometheus.url),
            ]
        }
        if let identity { fields["identity"] = .string(identity) }
        if let version { fields["version"] = .integer(Int64(version)) }
        return .object(fields)
    }

    private static func json(_ pid: Int32?) -> JSONValue {
        pid.map { .integer(Int64($0)) } ?? .null
    }
}
