// What a cluster needs in order to read the data backup named on the command line.

import AdminAPI
import DataBackup
import FoundationEssentials
import Glibc
import ObjectStore
import Synchronization
import Threads

struct RestoreAccess: Sendable {
    final class Renewal {
        fileprivate final class Flag: Sendable {
            let isSet = Atomic(false)
        }

        fileprivate let stopped = Flag()
        fileprivate var thread: NamedThread?

        func stop() {
            stopped.isSet.store(true, ordering: .relaxed)
            thread?.join()
        }
    }

    private static let tickMicroseconds: UInt32 = 50_000
    private static let supplyTicks = 40
    /// The number of 50 ms ticks between reloads of the credentials (30 s). Reloads are infrequent because each can run
    /// a `credential_process`.
    private static let reloadTicks = 600

    let location: String
    private let credentials: String?
    private let keys: ArchiveKeys

    init?(_ source: BackupSource) {
        guard let path = source.dataLocation else { return nil }
        location = path.contains("://") ? path : URL(filePath: path).standardizedFileURL.path
        credentials = source.credentials
        keys = source.keys
    }

    /// Returns the backup's encryption keys and, for S3, its credentials. kvctl resolves the credentials itself, so
    /// that no request makes a daemon run a `credential_process`.
    func secrets() throws(Failure) -> RestoreSecrets {
        var secrets = RestoreSecrets()
        secrets.encryptionKeys = keys.text
        guard location.hasPrefix("s3://") else { return secrets }
        let found = try failing(library: S3Keys.find(credentials))
        secrets.accessKeyId = found.access
        secrets.secretAccessKey = found.secret
        secrets.sessionToken = found.token
        return secrets
    }

    /// Starts a thread that periodically resends the credentials and encryption keys to the controller, because they
    /// expire and are lost in a failover. Returns nil if the backup is neither encrypted nor in S3.
    func startRenewal(_ invocation: Invocation) throws(Failure) -> Renewal? {
        guard !keys.isEmpty || location.hasPrefix("s3://") else { return nil }
        // Only the new thread uses this connection.
        nonisolated(unsafe) let cluster = try Cluster(invocation)
        let renewal = Renewal()
        let body: @Sendable () -> Void = { [stopped = renewal.stopped] in
            // Signals belong to the main thread.
            var signals = sigset_t()
            sigfillset(&signals)
            pthread_sigmask(SIG_BLOCK, &signals, nil)
            var current: RestoreSecrets?
            for tick in 0... {
                if tick % Self.reloadTicks == 0 { current = (try? secrets()) ?? current }
                if tick % Self.supplyTicks == 0, let current {
                    // The main thread reports an unreachable controller.
                    _ = try? cluster.call(API.SupplyRestoreSecrets(from: location, secret: current))
                }
                guard !stopped.isSet.load(ordering: .relaxed) else { return }
                usleep(Self.tickMicroseconds)
            }
        }
        renewal.thread = try failing(library: NamedThread(name: "restore-secrets", body))
        return renewal
    }
}
