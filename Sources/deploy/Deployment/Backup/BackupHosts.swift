import DeployCore
import KVBase

/// The reachable hosts of controllers and nodes, and whether each can currently read and write a backup location.
struct BackupHosts: Sendable {
    /// The most hosts on which a read is tried before it counts as failed. Each attempt may wait for a timeout.
    private static let readersMax = 3

    /// A failed read of the backup location. `host` names the host whose service user failed to read, and is nil if the
    /// read ran as root or on the operator's machine.
    struct ReadFailure: Error {
        var host: String?
        var error: DatabaseError
    }

    let members: [(name: String, stores: HostStores, ability: HostStores.Ability)]
    private let fallback: OperatorStores?

    init(_ topology: Topology, _ fleet: Fleet, at location: BackupLocation, credentials: Bytes?) {
        let hosts = topology.hosts.filter { $0.daemons.contains { $0.role != .router } }
        let found = fleet.map(hosts.map(\.name)) {
            (session) throws(DeployError) -> (HostStores, HostStores.Ability)? in
            guard let host = topology.host(named: session.name) else { return nil }
            let stores = HostStores(session, host, credentials: credentials)
            return (stores, try stores.ability(at: location))
        }
        members = hosts.compactMap { host in
            (try? found[host.name]?.get()).map { (host.name, $0, $1) }
        }
        fallback = location.isDirectory ? nil : OperatorStores(credentials: credentials)
    }

    /// Runs `body` against the backup location from up to `readersMax` hosts in turn, and returns the first success or
    /// else the first failure. If no host can read yet, it runs from the operator's machine. Returns nil if that cannot
    /// read either.
    func read<Value>(_ body: (any BackupStores) throws(DatabaseError) -> Value) -> Result<
        Value, ReadFailure
    >? {
        let able = members.filter(\.ability.canRead)
        let installed = able.filter { $0.ability.userID != nil }
        var readers: [(host: String?, stores: any BackupStores)] =
            installed.isEmpty
            ? able.map { (nil, $0.stores) } : installed.map { ($0.name, $0.stores) }
        if readers.isEmpty, let fallback { readers = [(nil, fallback)] }
        var failure: ReadFailure?
        for (host, stores) in readers.prefix(Self.readersMax) {
            do throws(DatabaseError) {
                return .success(try body(stores))
            } catch {
                failure = failure ?? ReadFailure(host: host, error: error)
            }
        }
        return failure.map { .failure($0) }
    }
}
