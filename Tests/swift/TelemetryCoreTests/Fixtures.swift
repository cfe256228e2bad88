import KVBase
import TelemetryCore

/// A multiple of the step.
let epoch: UInt64 = 1_800_000_000_000

func at(_ seconds: UInt64) -> Instant { Instant.origin + .seconds(seconds) }

func disk(at address: String = "h:1", device: UInt64 = 1, used: UInt64, of total: UInt64)
    -> FileSystemUsage
{
    FileSystemUsage(
        nodeAddress: address, device: device, freeBytes: total - used, totalBytes: total)
}

/// A daemon with a steady load.
struct Sender {
    let name: DaemonName
    var rate: UInt64
    var isFailing = false
    var latencyBucket = 3
    var report = TelemetryReport()
    var cursor = TelemetryOutbox.Cursor()
    private var outbox: TelemetryOutbox
    private var totals = TelemetryTotals()
    private var last: UInt64

    init(_ name: DaemonName, rate: UInt64 = 100, started: UInt64 = 0) {
        self.name = name
        self.rate = rate
        last = started
        outbox = TelemetryOutbox(incarnation: started, now: at(started))
    }

    mutating func message(at second: UInt64) -> TelemetryMessage {
        let seconds = second - last
        last = second
        totals.requests += rate * seconds
        if isFailing { totals.errors += rate * seconds }
        totals.latencies[latencyBucket] += rate * seconds
        totals.cpuTime = totals.cpuTime + .milliseconds(250 * seconds)
        totals.copiedBytes += 1_000 * seconds
        totals.diskTraffic = DiskTraffic(readBytes: 0, writtenBytes: 50 * totals.requests)
        outbox.add(
            report, totals: totals, slowest: .microseconds(100 << UInt64(latencyBucket)),
            now: at(second))
        return outbox.message(after: &cursor, now: at(second))!
    }
}

extension ClusterTelemetry {
    init() { self.init(now: .origin, wallClock: Timestamp(milliseconds: epoch)) }

    /// A report every two seconds.
    mutating func run(_ sender: inout Sender, _ seconds: ClosedRange<UInt64>) {
        for second in stride(from: seconds.lowerBound, through: seconds.upperBound, by: 2) {
            receive(sender.message(at: second), from: sender.name, now: at(second))
        }
    }

    func values(_ kind: SeriesKind, of name: DaemonName? = nil, second: UInt64) -> [UInt64?] {
        let clock = Timestamp(milliseconds: epoch + second * 1_000)
        return series(of: name, now: at(second), wallClock: clock).points.map { $0[kind] }
    }

    /// Requests per second, rounded; -1 where unknown.
    func rates(of name: DaemonName? = nil, second: UInt64) -> [Int] {
        values(.requests, of: name, second: second).map { $0.map { (Int($0) + 500) / 1_000 } ?? -1 }
    }
}
