// Checks the backup that `apply --restore-from` is to restore. It only reads.

import DeployCore
import KVBase
import ObjectStore

struct RestoreSource {
    let topology: Topology
    let fleet: Fleet
    let reader: any BackupReader
    let inputs: RestoreInputs

    /// Checks the backup, its key and the CA root secret before anything is installed, and throws if they are wrong. If
    /// the backup cannot be read until the service user or the packages exist, it only reports that the check is
    /// postponed.
    func checkEarly() throws(DeployError) {
        switch try find(from: hosts()) {
        case .success(let lost):
            fleet.progress.record("the backup of the cluster \(lost.id) is in \(lost.location)")
        case .failure(let failure) where failure.error.code != .unavailable: throw error(failure)
        case .failure(let failure):
            fleet.progress.record(
                "warning: the backup is checked after the installation, because it cannot be read yet: "
                    + failure.error.message)
        case nil: fleet.progress.record("the backup is checked after the installation")
        }
    }

    /// Checks the source, the key and the root secret, and that the service user of every host can read the backup.
    func check() throws(DeployError) -> LostCluster {
        let hosts = hosts()
        let lost: LostCluster
        switch try find(from: hosts) {
        case .success(let found): lost = found
        case .failure(let failure): throw error(failure)
        case nil:
            throw DeployError(
                .refused,
                "cannot read \(inputs.source): name S3 credentials with access keys in the file, or pass --credentials"
            )
        }
        let stores = Dictionary(
            hosts.members.filter(\.ability.canRead).map { ($0.name, $0.stores) }
        ) { $1 }
        let failures = fleet.map(stores.keys.sorted()) { session -> DatabaseError? in
            do throws(DatabaseError) {
                let store = stores[session.name]?.open(lost.location.appending("data"))
                _ = try store?.get(lost.sample, .bytes(0..<1))
                return nil
            } catch {
                return error
            }
        }
        for (host, result) in failures.sorted(by: { $0.key < $1.key }) {
            if let cause = try result.get() { throw error(.init(host: host, error: cause)) }
        }
        return lost
    }

    private func hosts() -> BackupHosts {
        BackupHosts(topology, fleet, at: inputs.source, credentials: inputs.credentials)
    }

    private func find(from hosts: BackupHosts) throws(DeployError) -> Result<
        LostCluster, BackupHosts.ReadFailure
    >? {
        let listing = hosts.read { (stores) throws(DatabaseError) in
            try reader.allContents(of: inputs.source, in: stores)
        }
        switch listing {
        case nil: return nil
        case .failure(let failure): return .failure(failure)
        case .success(let found):
            // Skip the new cluster's own backup, which an interrupted run may have begun.
            let own = topology.backup.map { BackupLocation($0.destination).path }
            let chosen = try BackupContents.choose(
                among: found.filter { $0.location.path != own }, cluster: inputs.cluster,
                source: inputs.source)
            return hosts.read { (stores) throws(DatabaseError) in
                try reader.lostCluster(chosen.cluster, at: chosen.location, in: stores, inputs)
            }
        }
    }

    private func error(_ failure: BackupHosts.ReadFailure) -> DeployError {
        let isAccess = failure.error.code == .unavailable
        let remedy =
            isAccess && inputs.source.isDirectory
            ? "\nall hosts must mount the backup, and the user rangekeeper must have the UID of its owner"
            : ""
        return DeployError(
            .refused, host: isAccess ? failure.host : nil,
            "cannot restore from \(inputs.source): \(failure.error.message)\(remedy)")
    }
}
