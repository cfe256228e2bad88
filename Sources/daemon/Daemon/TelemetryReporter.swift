import Cryptography
import EventLoop
import Glibc
import KVBase
import Metrics
import RPC
import TelemetryCore
import Threads
import Trust
import WireProtocol

/// Collects a daemon's telemetry and sends it to controllers. It is used on the loop's thread.
public final class TelemetryReporter {
    /// The delay of the first report. It is short, so that a daemon that has just started is not
    /// unknown for a whole interval.
    public static let firstReportDelay = Nanoseconds.milliseconds(100)
    /// The most open file descriptors that are counted directly on the event loop. Above this, a background job counts
    /// them, since listing them takes time in proportion to their number.
    private static let inlineDescriptorsMax: UInt64 = 256

    private let loop: EventLoop
    private let keyring: Keyring
    private let jobs: BackgroundJobs
    private let initialCPUTime = TelemetryReporter.cpuTime
    private let initialDiskBytes = ProcessMetrics.diskBytes()
    private var outbox: TelemetryOutbox
    private var descriptors: ResourceUsage?
    private var isCountingDescriptors = false

    public init(loop: EventLoop, keyring: Keyring) {
        self.loop = loop
        self.keyring = keyring
        jobs = BackgroundJobs(loop)
        outbox = TelemetryOutbox(incarnation: Host.randomSeed(), now: loop.now)
    }

    /// Ends a reporting interval: adds the process's CPU, memory, disk and descriptor usage and its certificate to the
    /// given report and totals, and queues the result for `send`.
    public func add(_ report: TelemetryReport, totals: TelemetryTotals, slowest: Nanoseconds) {
        var (report, totals) = (report, totals)
        refreshDescriptors()
        report.descriptors = descriptors
        report.residentBytes = ProcessMetrics.residentBytes().flatMap { UInt64(exactly: $0) }
        report.certificate = certificate
        totals.cpuTime = Self.cpuTime - initialCPUTime
        report.memory = MemoryWatch.process.state
        if let initial = initialDiskBytes, let current = ProcessMetrics.diskBytes() {
            totals.diskTraffic = DiskTraffic(
                readBytes: current.read - min(current.read, initial.read),
                writtenBytes: current.written - min(current.written, initial.written))
        }
        outbox.add(report, totals: totals, slowest: slowest, now: loop.now)
    }

    /// Sends a controller the telemetry reports after `cursor`, and advances the cursor. Sends nothing if the
    /// connection is congested, or the controller is too old for telemetry and would close the connection.
    public func send(on connection: RPCConnection?, after cursor: inout TelemetryOutbox.Cursor) {
        guard let connection, connection.peer?.supportsTelemetry == true, !connection.isCongested,
            let message = outbox.message(after: &cursor, now: loop.now)
        else { return }
        connection.send(.telemetry) { message.encode(into: &$0) }
    }

    /// Ends the background work, after the loop has ended.
    public func close() { jobs.close() }

    private var certificate: CertificateValidity? {
        guard let own = keyring.certificate else { return nil }
        return CertificateValidity(
            use: keyring.chainExpiry < own.validity.upperBound ? "ca" : "daemon",
            expires: Timestamp(milliseconds: UInt64(clamping: keyring.chainExpiry) * 1_000),
            isManaged: keyring.credentials.settings.files == nil)
    }

    private func refreshDescriptors() {
        guard !isCountingDescriptors else { return }
        guard descriptors?.used ?? 0 > Self.inlineDescriptorsMax else {
            descriptors = Self.countDescriptors()
            return
        }
        isCountingDescriptors = true
        jobs.run("descriptors") { () throws(DatabaseError) in
            Self.countDescriptors()
        } _: { [unowned self] result in
            isCountingDescriptors = false
            descriptors = try? result.get()
        }
    }

    private static func countDescriptors() -> ResourceUsage? {
        guard let limit = ProcessMetrics.maxFileDescriptors().flatMap({ UInt64(exactly: $0) })
        else { return nil }
        guard let used = ProcessMetrics.openFileDescriptors() else {
            // Counting needs a descriptor itself.
            return errno == EMFILE ? ResourceUsage(used: limit, limit: limit) : nil
        }
        return ResourceUsage(used: UInt64(max(0, used)), limit: limit)
    }

    private static var cpuTime: Nanoseconds {
        Nanoseconds(UInt64((ProcessMetrics.cpuSeconds() ?? 0) * 1e9))
    }
}
