// Reads backups for `cluster check` and `cluster apply`, through whatever stores the deployment can reach.

import Cryptography
import DataBackup
import DeployCore
import Deployment
import KVBase
import MetadataBackup
import MetadataRecovery
import ObjectStore
import SecurityCore
import SecurityFiles

struct BackupInspection: BackupReader {
    /// The maximum number of metadata objects whose headers are read to find the cluster ID. Several are tried, because
    /// an object may be damaged, or deleted meanwhile by a running cluster.
    private static let headersMax = 4

    func contents(of location: BackupLocation, in stores: any BackupStores) throws(DatabaseError)
        -> BackupContents?
    {
        let metadata = try stores.open(location.appending("metadata"))
        let objects = try BackupArchive(metadata).catalog().objects
        var failure: DatabaseError?
        for name in objects.reversed().prefix(Self.headersMax) {
            do throws(DatabaseError) {
                let cluster = try BackupObject.cluster(of: name, in: metadata)
                return BackupContents(
                    location, clusters: [hex(cluster)],
                    lastWrite: Clock.text(objects.map(\.at).max() ?? 0))
            } catch {
                failure = error
            }
        }
        if let failure, failure.code != .storageFailed { throw failure }
        let data = try stores.open(location.appending("data")).list().compactMap { ObjectID($0) }
        guard let newest = data.map(\.time).max() else { return nil }
        return BackupContents(
            location, clusters: Set(data.map { hex($0.cluster) }).sorted(),
            lastWrite: Clock.text(newest))
    }

    func lostCluster(
        _ cluster: String, at location: BackupLocation, in stores: any BackupStores,
        _ inputs: RestoreInputs
    ) throws(DatabaseError) -> LostCluster {
        let data = try stores.open(location.appending("data")).list(prefix: cluster)
            .compactMap { ObjectID($0) }
        // Other kinds are short-lived if the cluster is still running, as in a rehearsal.
        guard let sample = data.last(where: { $0.kind == .page }) ?? data.last else {
            throw DatabaseError(.refused, "it holds no data backup of the cluster \(cluster)")
        }
        var lost = LostCluster(id: cluster, location: location, sample: sample.name)
        let keys = try inputs.key.map { (key) throws(DatabaseError) in
            try ArchiveKeys(content: key)
        }
        let archive = BackupArchive(
            try stores.open(location.appending("metadata")), keys: keys ?? .none)
        var signing: CertificateAuthority?
        do throws(DatabaseError) {
            let state = try archive.state(at: BackupPoint.newest, now: Clock.now)
            signing = try InheritedMetadata(state.records).signingAuthority
        } catch {
            guard inputs.acceptsLoss, error.code != .unavailable else { throw error }
        }
        lost.rootSecret = inputs.rootSecret
        if let signing, signing.number > 0, let text = inputs.rootSecret {
            (lost.rootSecret, lost.authority) = (
                try Self.secret(of: signing, in: text), signing.number
            )
        }
        return lost
    }

    /// Returns the CA root secret in `text` from which `authority` is derived, encoded as text. `text` holds several
    /// secrets during a rotation. Throws if none matches.
    static func secret(of authority: CertificateAuthority, in text: Bytes) throws(DatabaseError)
        -> Bytes
    {
        let all = RootSecretText.decode(text) ?? []
        for start in stride(from: 0, to: all.count, by: RootSecret.secretByteCount) {
            let secret = Bytes(all[start...].prefix(RootSecret.secretByteCount))
            if RootSecret.signer(for: authority, rootSecret: secret) != nil {
                return RootSecretText.encode(secret)
            }
        }
        throw DatabaseError(
            .refused,
            "the lost cluster's CA is not derived from --root-secret; pass the current secret, which "
                + "certs rotate --new-root-secret replaces, or accept another CA with --new-root-secret"
        )
    }
}
