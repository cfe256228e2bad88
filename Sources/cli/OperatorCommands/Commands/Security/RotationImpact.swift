// What depends on the current CA, as far as the cluster can tell before a rotation.

import AdminAPI
import KVBase
import OperatorClient
import RESP
import Threads

/// The clients, users and daemons that a CA rotation may affect. A TLS handshake does not reveal which CAs a client
/// trusts, so this cannot confirm that a client is prepared.
struct RotationImpact: Encodable {
    struct Client: Encodable, Equatable {
        var address: String
        var user: String
        /// The names that the client's connections have set with `CLIENT SETNAME`.
        var names: [String] = []
        /// The number of the client's open connections. Zero if it has none, but sent requests in the last one to two
        /// minutes.
        var connections = 0
    }

    /// The timeout of each request to a router, in seconds. A rotation after a compromise must not wait long.
    private static let routerSeconds = 2.0
    private static let rowsMax = 30

    /// The number of the current CA.
    let authority: UInt32
    /// Whether the cluster also accepts connections without TLS. Clients that use those are listed, but are not
    /// affected.
    let allowsPlainText: Bool
    private(set) var clients: [Client] = []
    /// The routers whose connections could not be listed.
    private(set) var silentRouters: [String] = []
    /// The users who have an unexpired certificate from `kvctl user login`.
    let logins: [String]
    /// The daemons that cannot renew their certificates now, and so delay the end of the rotation.
    let absentDaemons: [String]

    /// Queries the controller and the routers for what depends on the current CA. Returns nil if the cluster has no CA
    /// of its own, or a rotation is in progress.
    static func survey(_ cluster: Cluster) throws(Failure) -> RotationImpact? {
        let certificates = try cluster.call(API.ListCertificates()).body
        guard certificates.authorities.count == 1,
            let number = certificates.authorities.first?.number,
            number > 0
        else { return nil }
        let status = try cluster.call(API.Status()).body
        let present = Set(
            status.routers.map(\.name) + status.controllers.filter(\.reachable).map(\.name)
                + status.nodes.filter { !["suspect", "down"].contains($0.state) }.map(\.name))
        let valid = certificates.certificates.filter { $0.state == "good" }
        var impact = RotationImpact(
            authority: number,
            allowsPlainText: try cluster.call(API.SecurityStatus()).mode != "require",
            logins: valid.filter { $0.kind == "user" }.map(\.name).sorted(),
            absentDaemons: valid.filter { $0.kind != "user" && !present.contains($0.name) }
                .map(\.name).sorted())
        impact.findClients(at: status.routers, cluster)
        return impact
    }

    private mutating func findClients(at routers: [RouterView], _ cluster: Cluster) {
        let identity = cluster.controllers.identity
        let seconds = min(cluster.timeout, Self.routerSeconds)
        let lists = inParallel(routers, atOnce: 16) {
            try? Self.connections(of: $0, identity, Deadline(seconds: seconds))
        }
        silentRouters = zip(routers, lists).filter { $0.1 == nil }.map(\.0.name)
        // Clients that connect for each request are rarely among the open connections.
        let recent = DaemonPage.read(
            "/debug/who", of: routers.map { ($0.name, $0.admin) }, identity: identity,
            timeout: seconds
        ).pages.flatMap { $0.page["clients"].elements }.map {
            Client(address: $0["address"].text, user: $0["user"].text, names: [$0["name"].text])
        }
        clients = Dictionary(grouping: lists.flatMap { $0 ?? [] } + recent) {
            [$0.address, $0.user]
        }
        .values.map { same in
            Client(
                address: same[0].address, user: same[0].user,
                names: Set(same.flatMap(\.names)).subtracting([""]).sorted(),
                connections: same.reduce(0) { $0 + $1.connections })
        }
        .sorted { ($1.connections, $0.address, $0.user) < ($0.connections, $1.address, $1.user) }
    }

    /// Returns an entry for each client connection of `router`, from `CLIENT LIST`, except kvctl's own connection.
    private static func connections(
        of router: RouterView, _ identity: ClientIdentity?, _ deadline: Deadline
    ) throws(ClientError) -> [Client] {
        let connection = try RouterConnection(
            address: router.resp, identity: identity, password: nil, deadline: deadline)
        let ownID = try connection.call(redis("CLIENT", "ID"), deadline: deadline)
        let reply = try connection.call(redis("CLIENT", "LIST"), deadline: deadline)
        guard case .integer(let own) = ownID, case .bulk(let list) = reply
        else { throw ClientError(.malformed, "\(router.name) sent no list of clients") }
        return list.split(separator: UInt8(ascii: "\n")).compactMap { line in
            let fields = line.split(separator: UInt8(ascii: " "))
            func value(_ name: String) -> String {
                let field = fields.first { $0.starts(with: name.utf8) } ?? []
                return String(decoding: field.dropFirst(name.utf8.count), as: UTF8.self)
            }
            guard value("id=") != "\(own)" else { return nil }
            let address = value("addr=")
            return Client(
                address: (try? SocketAddress.parse(address))?.host ?? address, user: value("user="),
                names: [value("name=")], connections: 1)
        }
    }

    /// Formats the impact of the rotation as text. `hasNewSecret` is true for a rotation to a new CA root secret, whose
    /// CA cannot be distributed in advance.
    func lines(_ palette: Palette, hasNewSecret: Bool) -> [String] {
        var lines = [
            "no Redis client was found that is connected, or was active in the last minute"
        ]
        if !clients.isEmpty {
            let columns: [TextTable.Column] = ["ADDRESS", "USER", .number("CONNECTIONS"), "NAMES"]
            lines = [
                "these Redis clients depend on CA \(authority)"
                    + (allowsPlainText ? ", unless they connect without TLS:" : ":")
            ]
            lines += palette.table(clients.prefix(Self.rowsMax), columns) { client in
                [
                    client.address, client.user, "\(client.connections)",
                    client.names.joined(separator: ", "),
                ]
                .map { $0.isEmpty ? "-" : TextTable.shortened($0) }
            }
            if clients.count > Self.rowsMax {
                lines.append(
                    "and \(clients.count - Self.rowsMax) more; see: kvctl certs rotate --dry-run -o json"
                )
            }
        }
        let lists = [
            ("routers that did not list their connections", silentRouters),
            (
                "users whose logins keep the old CA trusted, until they log in again or for up to 12 h",
                logins
            ),
            ("daemons that are down, which the rotation will wait for", absentDaemons),
        ]
        lines += lists.filter { !$1.isEmpty }.map { "\($0): \($1.joined(separator: ", "))" }
        return lines + [
            "unknown: which CAs a client trusts, clients that are not connected now, browsers and Prometheus",
            "open connections continue, but new ones fail until the client has the output of "
                + (hasNewSecret
                    ? "kvctl certs ca, which includes the new CA only after this command"
                    : "kvctl certs ca --next"),
        ]
    }
}
