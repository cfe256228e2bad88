import KVBase
import TelemetryCore
import Testing

@Suite struct TelemetryMessageTests {
    private var full: TelemetryMessage {
        var report = TelemetryReport(uptime: .seconds(4))
        report.traffic = Traffic(
            requests: 9, errors: 2, latency: LatencyHistogram(counts: [4, 0, 5], maximum: 333))
        report.cpuTime = .milliseconds(3)
        report.residentBytes = 4
        report.descriptors = ResourceUsage(used: 5, limit: 6)
        report.certificate = CertificateValidity(
            use: "ca", expires: Timestamp(milliseconds: epoch), isManaged: true)
        report.isStopping = true
        report.hidesNames = true
        report.overdueRequests = 7
        report.connections = ResourceUsage(used: 8, limit: 9)
        report.fileSystems = [disk(used: 10, of: 11)]
        report.copiedBytes = 12
        report.memory = MemoryState(usage: ResourceUsage(used: 14, limit: 15), followsKill: true)
        report.diskTraffic = DiskTraffic(readBytes: 16, writtenBytes: 17)
        report.followers = [FollowerLag(node: "b", entries: 13)]
        return TelemetryMessage(incarnation: 1, sentAt: .seconds(5), reports: [report])
    }

    private func encode(_ message: TelemetryMessage) -> Bytes {
        var writer = ByteWriter()
        message.encode(into: &writer)
        return writer.bytes
    }

    private func decode(_ bytes: Bytes) -> TelemetryMessage? {
        bytes.withUnsafeBytes {
            var reader = ByteReader($0)
            return try? TelemetryMessage(from: &reader)
        }
    }

    @Test func roundTripAndTruncation() {
        let bytes = encode(full)
        #expect(decode(bytes) == full)
        for count in bytes.indices { #expect(decode(Bytes(bytes[..<count])) == nil) }
    }

    @Test func unknownFieldIsSkipped() {
        var writer = ByteWriter(continuing: encode(full))
        writer.write(UInt8(200))
        writer.write("from a later release")
        // The length of the only report follows the header and the count.
        writer.patch(UInt32(writer.count - 24), at: 20)
        #expect(decode(writer.bytes) == full)
    }

    @Test func listsAreBounded() {
        var message = full
        message.reports[0].followers = Array(
            repeating: FollowerLag(node: String(repeating: "x", count: 999), entries: 1), count: 99)
        message.reports = Array(repeating: message.reports[0], count: 99)
        let reports = decode(encode(message))?.reports ?? []
        #expect(reports.count == TelemetryMessage.reportsMax)
        #expect(reports.first?.followers.count == TelemetryReport.followersMax)
        #expect(reports.first?.followers.first?.node.count == 256)
    }

    @Test(arguments: [0, epoch, UInt64.max])
    func extremeValuesDoNotTrap(clock: UInt64) {
        let wallClock = Timestamp(milliseconds: clock)
        var telemetry = ClusterTelemetry(now: .origin, wallClock: wallClock)
        var generator = SeededRandom(seed: clock)
        func pick(_ count: Int) -> Int { Int(generator.next() % UInt64(count)) }
        let times: [UInt64] = [0, 1, 2_000_000_000, 90_000_000_000, 1 << 63, .max]
        var accepted = 0
        for second in UInt64(0)..<2_500 {
            var message = full
            message.incarnation = second / 4
            message.sentAt.count = times[pick(times.count)]
            message.reports[0].uptime.count = times[pick(times.count)]
            message.reports[0].duration.count = times[pick(times.count)]
            var bytes = encode(message)
            let start = pick(bytes.count - 8)
            for index in start...start + pick(8) { bytes[index] = 0xFF }
            guard let damaged = decode(bytes) else { continue }
            let name: DaemonName = pick(2) == 0 ? .node("a") : .router("a")
            let before = telemetry.latest(of: name, now: at(second))
            telemetry.receive(damaged, from: name, now: at(second))
            let after = telemetry.latest(of: name, now: at(second))
            if after != before { accepted += 1 }
            _ = after?.uptimeMillis
            _ = telemetry.daysUntilFull(freeBytes: .max)
            if let window = telemetry.window(of: name, now: at(second)) {
                #expect(window.errorMilliRate <= window.requestMilliRate)
            }
            if second % 50 == 0 {
                let series = telemetry.series(of: name, now: at(second), wallClock: wallClock)
                #expect(series.points.count <= 360)
            }
        }
        #expect(accepted > 50)
    }
}
