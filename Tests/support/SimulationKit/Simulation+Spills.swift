// The files of spilled entries of a simulated node, and the thread that works on them.

import KVBase
import ReplicationCore

struct SimulatedSpills {
    enum Job {
        case task(SpillTask)
        /// Of the durable log, after the writes before it.
        case release(LogPosition)
    }

    /// Survive a crash.
    var files: [(segment: SpillSegment, entries: [LogEntry])] = []
    /// Lost in a crash.
    var queue: [Job] = []

    /// Removes a file and returns its entries.
    mutating func remove(_ segment: SpillSegment) -> [LogEntry]? {
        files.firstIndex { $0.segment == segment }.map { files.remove(at: $0).entries }
    }

    /// The files and `log` together hold all entries above it.
    func start(with log: StoredLog) -> LogIndex {
        files.reversed().reduce(log.compacted.index) { start, file in
            file.segment.last.index >= start ? min(start, file.segment.previous.index) : start
        }
    }
}

extension Simulation {
    /// Call right after the node's start.
    func recoverSpills(_ node: SimulatedNode) {
        guard let limit = options.spillBytesMax else { return }
        node.spills.queue = []
        do throws(Violation) {
            try step(node, .event(.spill(.recovered(node.spills.files.map(\.segment)))))
            try step(node, .event(.spill(.limit(bytes: limit))))
        } catch {
            report.failure = error.description
        }
    }

    func enqueue(_ job: SimulatedSpills.Job, _ node: SimulatedNode) {
        node.spills.queue.append(job)
        if node.spills.queue.count == 1 { scheduleSpillJob(node) }
    }

    private func scheduleSpillJob(_ node: SimulatedNode) {
        let delay = diskRandom.below(options.diskMicrosMax) * 1_000
        heap.push(.spillDone(place(node.id), incarnation: node.incarnation), at: time + delay)
    }

    func finishSpillJob(_ node: SimulatedNode, incarnation: UInt64) throws(Violation) {
        guard node.isUp, node.incarnation == incarnation else { return }
        let job = node.spills.queue.removeFirst()
        if !node.spills.queue.isEmpty { scheduleSpillJob(node) }
        if options.losesSpills, !node.spills.files.isEmpty, diskRandom.chance(1, in: 50) {
            node.spills.files.remove(at: Int(diskRandom.below(UInt64(node.spills.files.count))))
        }
        switch job {
        case .release(let position):
            if node.disk.term(at: position.index) == position.term {
                node.disk.compact(through: position)
            }
        case .task(.remove(let segment)): _ = node.spills.remove(segment)
        case .task(.write(let entries, let segment, let former)):
            for entry in entries { try checkers.committed(entry, at: node.id) }
            var before: [LogEntry]? = []
            if let former { before = node.spills.remove(former) }
            guard let before else { return try missFile(node) }
            node.spills.files.append((segment, before + entries))
        case .task(.read(let read)):
            guard let file = node.spills.files.first(where: { $0.segment == read.segment }) else {
                return try missFile(node)
            }
            let entries = Array(file.entries.drop { $0.index < read.first }.prefix(read.countMax))
            report.spilledEntriesRead += entries.count
            try step(node, .event(.spill(.read(read, entries))))
        }
        try checkRetention(node)
    }

    private func missFile(_ node: SimulatedNode) throws(Violation) {
        guard options.losesSpills else {
            throw Violation(description: "\(node.id) uses a spill file that it does not have")
        }
        try step(node, .event(.spill(.failed)))
    }

    /// The limit holds. As long as nothing excuses it, every replica durably has what any other lacks.
    private func checkRetention(_ node: SimulatedNode) throws(Violation) {
        let bytes = node.spills.files.reduce(0) { $0 + $1.segment.byteCount }
        if node.spills.queue.isEmpty, bytes > options.spillBytesMax ?? 0 {
            throw Violation(description: "\(node.id) keeps \(bytes) bytes of spilled entries")
        }
        guard options.spillBytesMax == .max, !options.losesSpills, !wasSnapshotNeeded,
            report.snapshots == 0, report.putBacks == 0, !options.membershipChanges
        else { return }
        let start = node.spills.start(with: node.disk)
        for other in nodes where max(other.disk.last.index, LogIndex(1)) < start {
            throw Violation(
                description: "\(node.id) dropped entries up to \(start), which \(other.id) lacks")
        }
    }
}
