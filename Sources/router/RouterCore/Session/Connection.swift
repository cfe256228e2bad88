import KVBase
import LeaderCommands
import RESP
import RedisCommands
import SecurityCore
import ShardCore
import WireProtocol

/// The client at the other end of a transport: who it is, and what it is permitted to do.
final class Connection {
    /// The router, held strongly because `unowned` would cost reference counting at each use. Closing ends the cycle.
    let router: Router
    let transport: any ClientTransport
    /// The client's number in `RequestRouter`, which reuses it.
    let client: UInt32
    /// The client's number for CLIENT ID, which is never reused.
    let serial: UInt64
    let openedAt: Instant
    @exclusivity(unchecked) var authentication = Authentication()
    @exclusivity(unchecked) var profile = ClientProfile()

    init(_ router: Router, transport: any ClientTransport, client: UInt32, serial: UInt64) {
        (self.router, self.transport) = (router, transport)
        (self.client, self.serial, openedAt) = (client, serial, router.now)
    }

    var address: SocketAddress { transport.address }
    var account: Account? { authentication.account }
    var isFree: Bool { authentication.isFree }
    var userName: String { authentication.userName }
    var origin: RequestOrigin { RequestOrigin(user: userName, address: address.description) }

    /// Identifies the client in usage reports.
    var usageKey: ClientKey {
        ClientKey(
            name: String(decoding: profile.shortName, as: UTF8.self), user: userName,
            host: address.host)
    }

    /// The name, user and address by which `kvctl load who` identifies the client.
    var clientDescription: String {
        let key = usageKey
        let origin = "\(key.user) at \(key.host)"
        return key.name.isEmpty ? origin : "\(key.name) (\(origin))"
    }

    // MARK: Authentication

    /// The reply to a plain-text client where TLS is required.
    static let needsTLS =
        "this router accepts clients over TLS only: redis-cli --tls, rediss://, ssl=True"

    /// Whether the connection uses TLS, or comes from a trusted proxy, which may have terminated TLS for its client.
    private var isEncrypted: Bool { transport.isSecure || transport.isProxy }

    var lacksRequiredTLS: Bool { router.requiresTLS && !isEncrypted }

    func setLoginPending(_ isPending: Bool) {
        guard isPending != authentication.isLoginPending else { return }
        authentication.setLoginPending(isPending)
        if isPending {
            router.clients.beginLogin(of: client, now: router.host.now)
        } else {
            router.clients.endLogin(of: client)
        }
    }

    func reportIfUnauthenticated() {
        guard authentication.reliesOnOpenAccess(isEncrypted: isEncrypted) else { return }
        router.host.recordUnauthenticatedClient(host: address.host, user: userName)
    }

    /// Counts and logs a failed handshake for a connection that ended before its first command. A load balancer that
    /// only checks the port is not counted.
    func recordHandshakeFailure(_ reason: DatabaseError) {
        guard transport.lacksHandshake || reason.code != .unavailable else { return }
        recordRefusal(.handshake, reason.message)
    }

    /// Counts and logs a refusal. `why` must not contain keys, which may be personal data.
    func recordRefusal(
        _ reason: AccessRefusal, _ why: String, user: String? = nil, file: StaticString = #fileID,
        line: UInt = #line
    ) {
        router.statistics.count(reason)
        router.host.log(.refused(why: why, user: user ?? userName, address, site: (file, line)))
    }

    // MARK: Permissions

    func mayRead(_ name: Bytes) -> Bool {
        isFree || account?.permissions.cover(.read, on: name) ?? false
    }

    var readableTables: [ClusterMap.NamedTable] {
        router.core.map.clientTables.filter { mayRead($0.name) }
    }

    /// Whether its user has at least that role.
    func has(_ role: OperatorRole) -> Bool { account?.role.map { $0 >= role } ?? false }

    /// Returns the permission that the client lacks for a command, if any. The dispatcher checks variants separately.
    func denial(of command: ParsedCommand, _ id: CommandID) -> Denial? {
        switch id.definition.spec.access {
        case .nothing, .allNames, .clients: return nil
        case .everywhere(let wanted):
            return hasEverywhere(wanted) ? nil : .command(id.definition.spec.name)
        case .role(let role): return has(role) ? nil : .command(id.definition.spec.name)
        case .names, .pair:
            if isFree { return nil }
            for (number, position) in id.definition.spec.keyPositions(of: command).enumerated() {
                let wanted =
                    id.traits.handler == .program
                    ? id.definition.spec.permissions(onName: number, of: command)
                    : id.definition.spec.permissions(onName: number)
                if let denial = denial(of: wanted, on: command[position]) { return denial }
            }
            return nil
        }
    }

    func denial(of wanted: TablePermissions, on name: UnsafeRawBufferPointer) -> Denial? {
        isFree || account?.permissions.cover(wanted, on: name) ?? false
            ? nil : .key(Bytes(name), wanted)
    }

    func hasEverywhere(_ wanted: TablePermissions) -> Bool {
        isFree || account?.permissions.everywhere.isSuperset(of: wanted) == true
    }

    /// Returns the permission that the client now lacks for a command or the variant that its options select, if any.
    /// It is for a command that was accepted earlier, and is about to be resent or to continue.
    func currentDenial(of command: ParsedCommand) -> Denial? {
        guard let id = CommandTable.find(command) else { return nil }
        if let denial = self.denial(of: command, id) { return denial }
        guard let index = id.definition.variants.firstIndex(where: { $0.applies(command) }) else {
            return nil
        }
        let variant = CommandID(rawValue: id.definition.variantIDs.lowerBound + UInt16(index))
        return denial(
            of: variant.spec.permissions(onName: 0), on: command[id.definition.spec.keyPosition])
    }
}
