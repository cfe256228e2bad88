import KVBase
import LeaderCommands
import RESP
import RedisCommands
import SecurityCore
import ShardCore
import WireProtocol

/// The client at the other end of a transport: who it is, and what it is permitted to do.
final class Connection {
    /// The router, held strongly because `unowned` would cost reference counting at each use. Closing the connection
    /// breaks the reference cycle.
    let router: Router
    let transport: any ClientTransport
    /// The client's number in `RequestRouter`. Another client may get the same number after this one has closed.
    let client: UInt32
    /// The client's number for CLIENT ID, which is never reused.
    let serial: UInt64
    let openedAt: Instant
    /// The selected database, on which the client's permissions depend.
    let keyspace: Keyspace
    @exclusivity(unchecked) var authentication = Authentication()
    @exclusivity(unchecked) var profile = ClientProfile()
    /// The user whose quotas and resource shares the connection uses. `standing` is whether the connection counts
    /// against the connection limit. Only `ClientRegistry` may set the two.
    @exclusivity(unchecked) var user = UserKey.default
    @exclusivity(unchecked) var standing = ConnectionShares.Standing.counted
    var publications = PendingPublications()

    init(_ router: Router, transport: any ClientTransport, client: UInt32, serial: UInt64) {
        (self.router, self.transport) = (router, transport)
        (self.client, self.serial, openedAt) = (client, serial, router.now)
        keyspace = Keyspace(router)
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

    /// The reply to a client on another host that needs credentials only because it is not local.
    static let needsOpenCluster =
        "this router accepts unauthenticated clients only from its own host: set auth.password or add"
        + " users or, if everybody on the network may have full access, set security.mode = open"

    /// Whether the client's location lets it go without credentials.
    var mayBeAnonymous: Bool { router.settings.isOpenToOtherHosts || transport.isLocal }

    /// The client's account as long as it presents no credentials; nil if it must log in.
    var anonymousAccount: Account? { mayBeAnonymous ? router.access.anonymousAccount : nil }

    /// Whether the client would have access without credentials if it were local.
    var isRefusedAsRemote: Bool { router.access.anonymousAccount != nil && !mayBeAnonymous }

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

    /// The client's permissions in the selected database; nil before it has logged in.
    var permissions: CompiledPermissions? { account?.permissions(in: keyspace.database) }

    func mayRead(key: Bytes) -> Bool { isFree || permissions?.cover(.read, on: key) ?? false }

    func mayRead(channel: Bytes) -> Bool {
        isFree || account?.channelPermissions.cover(.read, on: channel) ?? false
    }

    var readableTables: [ClusterMap.NamedTable] {
        let permissions = account?.permissions(in: .zero)
        return router.core.map.clientTables.filter {
            permissions?.cover(.read, on: $0.name) ?? false
        }
    }

    /// Adds to `program` the access rules against which the leader checks the commands that its scripts call. Also asks
    /// the leader to report obstacles to sharding, if the database is not sharded.
    func prepareScripts(of program: inout Program) {
        program.reportsShardingObstacles = !keyspace.isSharded
        guard let account else {
            program.rules = []
            return
        }
        account.restrict(&program, in: keyspace.database)
    }

    /// Returns whether the connection's user has `role` or a higher operator role.
    func has(_ role: OperatorRole) -> Bool { account?.role.map { $0 >= role } ?? false }

    /// Returns the permission that the client lacks for a command, or nil if it may run the command. Permissions that
    /// only some of the command's options need are checked separately, by `CommandDispatcher`.
    func denial(of command: ParsedCommand, _ id: CommandID) -> Denial? {
        switch id.definition.spec.access {
        case .nothing, .allNames, .clients: return nil
        case .everywhere(let wanted):
            return hasEverywhere(wanted) ? nil : .command(id.definition.spec.name)
        case .role(let role): return has(role) ? nil : .command(id.definition.spec.name)
        case .names, .pair:
            if isFree { return nil }
            guard let account else { return .command(id.definition.spec.name) }
            return account.denial(ofNamesIn: command, id, in: keyspace.database)
        }
    }

    /// Returns the permission that the client lacks on a key or table of the selected database, if any.
    func denial(of wanted: TablePermissions, on name: UnsafeRawBufferPointer) -> Denial? {
        isFree || permissions?.cover(wanted, on: name) ?? false
            ? nil : .key(Bytes(name), wanted)
    }

    /// Whether the client has these permissions on all keys of a database, by default the selected one.
    func hasEverywhere(_ wanted: TablePermissions, in database: DatabaseID? = nil) -> Bool {
        isFree
            || account?.permissions(in: database ?? keyspace.database).everywhere
                .isSuperset(of: wanted) == true
    }

    /// Checks again the permissions of a command that was accepted earlier, before it is resent or continues. Returns
    /// the permission that the client now lacks for the command, or for the variant that its options select; nil if it
    /// lacks none.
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
