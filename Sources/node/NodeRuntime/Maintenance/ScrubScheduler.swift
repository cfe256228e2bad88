// Schedules the scrubs that check disks for damage, and handles their results.
//
// Damage is treated as when a read finds it: the disk has failed, its replicas stop, and the controllers have them
// recreated elsewhere from their peers.

import EventLoop
import KVBase
import Metrics
import StorageAPI
import SystemdSupport
import WireProtocol

/// Starts the scrubs of disks, when they are due or on request, and acts on their results.
final class ScrubScheduler {
    /// A disk that was never scrubbed gets its first scrub within this many seconds of the start, so that nodes do not all
    /// scrub at once.
    private static let firstWithin: UInt64 = 3_600
    /// The delay before retrying a scrub that could not read all data.
    private static let retryAfter = Nanoseconds.seconds(3_600)

    private let context: NodeContext
    private let disks: [Disk]
    /// The earliest start of each disk's next scrub, by `Disk.index`. Set only to stagger first scrubs and to delay
    /// retries.
    private var notBefore: [Int: Instant] = [:]

    init(_ context: NodeContext, disks: [Disk]) {
        (self.context, self.disks) = (context, disks)
    }

    /// Starts the scrubs that are due. Call it every second.
    func tick() {
        for disk in disks {
            guard disk.failure == nil, !context.isStopping else {
                disk.scrub.cancel()
                continue
            }
            if isDue(disk) { startScrub(disk, why: "due") }
        }
    }

    private func isDue(_ disk: Disk) -> Bool {
        let period = context.settings.scrubPeriod.count / 1_000_000_000
        guard period > 0, !disk.scrub.isRunning, context.now >= notBefore[disk.index] ?? .origin
        else { return false }
        let record = disk.scrub.record
        guard record.succeeded == 0 else {
            return record.isOver(
                period, now: EventLoop.wallClockNanoseconds() / 1_000_000_000)
        }
        if notBefore[disk.index] == nil {
            let wait = context.random.next() % min(period, Self.firstWithin)
            notBefore[disk.index] = context.now + .seconds(wait)
        }
        return context.now >= notBefore[disk.index] ?? .origin
    }

    private func startScrub(_ disk: Disk, why: String) {
        guard disk.failure == nil else { return }
        let bytes = disk.allEngines.reduce(disk.log.totalBytes) { $0 + $1.statistics.scrubBytes }
        let number = context.jobs.add { [unowned self] in finishScrub(disk) }
        let mailbox = context.jobs.mailbox
        let starts = disk.scrub.start(
            disk.allEngines, disk.log.scrubJob, totalBytes: bytes
        ) { _ = mailbox.post((number, nil)) }
        guard starts else { return context.jobs.forget(number) }
        context.log.info("disk scrub started", [LogField("path", disk.path), LogField("why", why)])
    }

    private func finishScrub(_ disk: Disk) {
        let status = disk.scrub.status
        let path = LogField("path", disk.path)
        switch disk.scrub.outcome {
        case nil, .stopped: break
        case .whole:
            context.log.info(
                "disk scrub found no damage", [path, LogField("bytes", status.doneBytes)])
        case .unreadable(let error):
            notBefore[disk.index] = context.now + Self.retryAfter
            context.log.warning(
                "disk scrub incomplete: some data could not be read",
                [path, LogField("reason", error.message)])
        case .damaged(let error, let inLog):
            context.log.error("disk scrub found damage", [path, LogField("reason", error.message)])
            // Damage in an engine is counted when the disk fails.
            if inLog { context.metrics.logChecksumFailures.increment() }
            disk.report(error)
        }
    }

    /// Returns the scrub status of every disk. If the operator's request asks for it, first starts a scrub of each
    /// working disk.
    func status(for request: ScrubRequest) -> [ScrubStatus] {
        if request.starts {
            for disk in disks where disk.failure == nil && !context.isStopping {
                startScrub(disk, why: "asked for")
            }
        }
        return disks.map { disk in
            var status = disk.scrub.status
            if let failure = disk.failure, status.state != .damaged {
                (status.state, status.finding) = (.incomplete, failure.message)
            }
            return status
        }
    }
}
