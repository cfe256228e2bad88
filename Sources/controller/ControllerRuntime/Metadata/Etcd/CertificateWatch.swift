import Cryptography
import EtcdMetadata
import EventLoop
import KVBase
import Metrics
import ReplicatedLog
import Synchronization
import SystemdSupport

/// Watches the expiry of this controller's etcd client certificate and of etcd's CA. It rereads the files periodically,
/// because they are replaced while the controller runs, and on a background thread, because their file system may hang.
final class CertificateWatch {
    struct File: Sendable {
        /// What the certificate is for, such as `etcd_ca`. It is the value of the expiry metric's `use` label.
        var use: String
        var path: String
    }

    static let interval = Nanoseconds.seconds(60)

    private let files: [File]
    private let log: ComponentLog
    private let jobs: BackgroundJobs
    private let expiries: Expiries
    private var isReading = false

    /// The expiry of each file in seconds since 1970; 0 if it is unknown.
    private final class Expiries: Sendable {
        private let known: Mutex<[Int64]>
        init(_ count: Int) { known = Mutex(Array(repeating: 0, count: count)) }
        var values: [Int64] { known.withLock { $0 } }
        func set(_ values: [Int64]) { known.withLock { $0 = values } }
    }

    /// Reads the files once, blocking, and then periodically.
    init(_ files: [File], loop: EventLoop, log: ComponentLog, registry: MetricsRegistry) {
        self.files = files
        self.log = log
        jobs = BackgroundJobs(loop)
        expiries = Expiries(files.count)
        record(Self.read(files))
        let expiries = expiries
        registry.collector(
            "kv_tls_certificate_expiry_timestamp_seconds", .gauge,
            "Earliest expiry time of the certificates in a file, in "
                + "seconds since 1970; 0 if the file cannot be read."
        ) {
            zip(files, expiries.values).map { file, expiry in
                MetricSample(labels: [MetricLabel("use", file.use)], value: Double(expiry))
            }
        }
        loop.schedule(after: Self.interval, repeating: Self.interval) { [unowned self] in
            refresh()
        }
    }

    /// The expiry of each file in seconds since 1970, or 0 if it is unreadable.
    var latest: [(use: String, seconds: Int64)] { zip(files, expiries.values).map { ($0.use, $1) } }

    /// Ends the background reads, waiting for any that is in progress.
    func close() { jobs.close() }

    private func refresh() {
        guard !isReading else { return }
        isReading = true
        let files = files
        jobs.run("certificates") { () throws(DatabaseError) -> [Int64] in
            Self.read(files)
        } _: { [unowned self] result in
            isReading = false
            if case .success(let values) = result { record(values) }
        }
    }

    private func record(_ values: [Int64]) {
        for (index, file) in files.enumerated() where values[index] == 0 {
            log.warning(
                "no certificate can be read",
                [LogField("use", file.use), LogField("path", file.path)])
        }
        expiries.set(values)
    }

    private static func read(_ files: [File]) -> [Int64] {
        files.map { file in
            guard let bytes = try? DurableFile.read(file.path) else { return 0 }
            return CertificateExpiry.earliest(pem: bytes) ?? 0
        }
    }
}

extension CertificateWatch {
    /// Returns the configured files with etcd's CA certificate and this controller's client certificate.
    static func files(of etcd: EtcdSettings) -> [File] {
        let files = [("etcd_ca", etcd.authorityFile), ("etcd_client", etcd.certificateFile)]
        return files.compactMap { use, path in path.map { File(use: use, path: $0) } }
    }
}
