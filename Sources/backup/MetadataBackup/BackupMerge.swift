// Deletes expired objects and merges the logs between two snapshots, one object at a time. With a
// log every second, a week's backup would otherwise have a million objects.
//
// Steps are small, so that new logs need not wait. A log is deleted only after its replacement was
// stored and read back, newest first, so that the rest never has a gap.

import KVBase
import ObjectStore

struct BackupMerge: Sendable {
    /// The approximate size of one merged log, which is held in memory while it is built.
    static let bytesMax = 4 << 20

    /// The sequences of log objects that remain to be merged. Each is sorted, has no gap, and lies between two
    /// snapshots.
    private var runs: [[BackupName]]
    /// The log objects that were read into `events` for the next merged log. `covered` lists those that were skipped
    /// because one of the inputs contains all their revisions.
    private var inputs: [BackupName] = []
    private var covered: [BackupName] = []
    private var events: [BackupEvent] = []
    private var bytes = 0
    private var deletions: [BackupName]

    /// Prepares to delete the expired objects `surplus` (given in ascending order, deleted newest first), and then to
    /// merge each sequence of logs in `runs` (see `BackupCatalog.mergeable`).
    init(_ runs: [[BackupName]], deleting surplus: [BackupName]) {
        self.runs = runs
        deletions = surplus
    }

    /// Performs the next step of the merge, such as reading, storing or deleting one object. Returns false if nothing
    /// was left to do.
    mutating func step(_ archive: BackupArchive, cluster: UInt64) throws(DatabaseError) -> Bool {
        if let name = deletions.popLast() {
            try archive.destination.delete(name.text)
            return true
        }
        guard let name = runs.first?.first else {
            guard !inputs.isEmpty else { return false }
            try finish(archive, cluster)
            return true
        }
        if bytes >= Self.bytesMax {
            try finish(archive, cluster)
            return true
        }
        runs[0].removeFirst()
        if let last = inputs.last, name.to <= last.to {
            covered.append(name)
        } else if let object = try archive.firstIntact(of: [name]) {
            try add(object, cluster)
        } else {
            // A damaged log stays, and separates the logs before it from those after it.
            try finish(archive, cluster)
        }
        if runs[0].isEmpty {
            runs.removeFirst()
            try finish(archive, cluster)
        }
        return true
    }

    private mutating func add(
        _ object: BackupObject, _ cluster: UInt64
    ) throws(DatabaseError) {
        guard object.cluster == cluster, case .log(let more) = object.contents else {
            throw DatabaseError(
                .storageFailed, "\(object.name.subject) belongs to another cluster")
        }
        let reached = events.last?.revision ?? .none
        for event in more where event.revision > reached {
            bytes += event.changes.reduce(32) { $0 + $1.byteCount }
            events.append(event)
        }
        inputs.append(object.name)
    }

    private mutating func finish(
        _ archive: BackupArchive, _ cluster: UInt64
    ) throws(DatabaseError) {
        var merged: BackupName?
        if let first = inputs.first, let last = inputs.last, inputs.count > 1 {
            let object = BackupObject(
                name: BackupName(logFrom: first.from, to: last.to, at: last.at), cluster: cluster,
                contents: .log(events))
            try archive.store(object)
            merged = object.name
        }
        if let merged { covered += inputs.filter { $0 != merged } }
        // They are deleted from the end, so the newest goes first.
        deletions = covered.sorted { $0.to < $1.to }
        (inputs, covered, events, bytes) = ([], [], [], 0)
    }
}

extension MetadataChange {
    fileprivate var byteCount: Int {
        switch self {
        case .put(let key, let value, _): key.count + value.count + 16
        case .delete(let key): key.count + 16
        }
    }
}

extension BackupCatalog {
    /// Returns the runs of logs above `revision` that can be merged. Each has at least two objects
    /// and no gap, and lies between two snapshots.
    func mergeable(above revision: Revision) -> [[BackupName]] {
        let marks = snapshots.map(\.to)
        guard let newest = marks.last else { return [] }
        var runs: [[BackupName]] = []
        var run: [BackupName] = []
        var reached = Revision.none
        var mark = 0
        func close() {
            if run.count > 1 { runs.append(run) }
            run = []
        }
        // Of two logs with the same start, the longer one comes first, as it contains the other.
        let logs = self.logs.filter { $0.to > revision && $0.to <= newest }
            .sorted { ($0.from, $1.to) < ($1.from, $0.to) }
        for log in logs {
            var isAfterSnapshot = false
            while marks[mark] < log.to {
                mark += 1
                isAfterSnapshot = true
            }
            if isAfterSnapshot || log.from > reached.next() { close() }
            run.append(log)
            reached = max(reached, log.to)
        }
        close()
        return runs
    }
}
