// Writes and reads the objects of a metadata backup, and rebuilds states from them.

import DataBackup
import KVBase
import ObjectStore

/// A state of the metadata store as a backup holds it.
public struct BackupState: Hashable, Sendable {
    public var cluster: UInt64
    public var revision: Revision
    /// The wall-clock time of the revision, in milliseconds since 1970.
    public var at: UInt64
    /// The records in key order, without leases.
    public var records: [MetadataRecord]
    /// The damaged objects that were met while this state was read. Other objects were used instead.
    public var findings: [BackupFinding] = []
    /// Why this may not be the state at the requested time, or nil if it certainly is.
    public var doubt: String?
}

/// The progress of storing a metadata snapshot.
public enum BackupProgress: Hashable, Sendable {
    case encoding(records: Int, of: Int)
    case storing(bytes: Int, of: Int)
    case readingBack(bytes: Int, of: Int)
}

public struct BackupArchive: Sendable {
    public let destination: any ObjectStore
    let keys: ArchiveKeys
    /// The most attempts of a read, which starts over if objects are deleted while it runs.
    static let attemptsMax = 3
    /// The largest difference between the clocks of two healthy machines, in milliseconds.
    private static let clockDifferenceMax: UInt64 = 60_000

    public init(_ destination: any ObjectStore, keys: ArchiveKeys = .none) {
        self.destination = destination
        self.keys = keys
    }

    /// Whether new objects are encrypted.
    public var isEncrypted: Bool { !keys.isEmpty }

    public func catalog() throws(DatabaseError) -> BackupCatalog {
        BackupCatalog(listing: try destination.list())
    }

    /// Stores an object, verifies it by reading it back, and returns its size in bytes.
    @discardableResult
    public func store(
        _ object: BackupObject, progress: (BackupProgress) -> Void = { _ in }
    ) throws(DatabaseError) -> Int {
        let records = if case .snapshot(let records) = object.contents { records.count } else { 0 }
        let bytes = try object.encoded(keys: keys) { progress(.encoding(records: $0, of: records)) }
        let size = bytes.count
        try destination.putVerified(
            object.name.text, bytes, sent: { progress(.storing(bytes: $0, of: size)) },
            received: { progress(.readingBack(bytes: $0, of: size)) })
        return size
    }

    public func read(_ name: BackupName) throws(DatabaseError) -> BackupObject {
        try BackupObject(try destination.get(name.text), named: name, keys: keys)
    }

    /// Reads the objects `names` in order, and returns the first that is neither missing nor damaged, or nil.
    func firstIntact(of names: [BackupName]) throws(DatabaseError) -> BackupObject? {
        for name in names {
            do throws(DatabaseError) {
                return try read(name)
            } catch {
                guard error.code == .storageFailed else { throw error }
            }
        }
        return nil
    }

    /// Rebuilds the metadata as of `revision` from a snapshot and the logs after it. Throws if the backup does not
    /// cover that revision. `progress` counts the objects that are read.
    public func state(
        at revision: Revision, progress: (_ done: Int, _ total: Int) -> Void = { _, _ in }
    ) throws(DatabaseError) -> BackupState {
        try state(progress) { (_) throws(DatabaseError) in revision }
    }

    /// Rebuilds the newest metadata state at or before `time`. If later revisions show that a clock was ahead, the
    /// state's `doubt` says that the result is ambiguous. `time` and the current time `now` are in milliseconds since
    /// 1970.
    public func state(
        asOf time: UInt64, now: UInt64 = .max,
        progress: (_ done: Int, _ total: Int) -> Void = { _, _ in }
    ) throws(DatabaseError) -> BackupState {
        // The first attempt's target, which later attempts must reach without the damaged object.
        var found: (revision: Revision, doubt: String?)?
        var state = try state(progress) { (catalog) throws(DatabaseError) in
            if let found { return found.revision }
            let newest = try self.newest(asOf: time, now: now, in: catalog)
            found = newest
            return newest.revision
        }
        state.doubt = found?.doubt
        return state
    }

    // MARK: Helpers

    private static func text(_ spans: [ClosedRange<Revision>]) -> String {
        spans.isEmpty
            ? "the backup holds no snapshot"
            : "it covers "
                + spans.map { "\($0.lowerBound) to \($0.upperBound)" }.joined(separator: ", ")
    }

    /// Returns the newest revision made at or before `time`, in milliseconds since 1970. `doubt` is a warning if later
    /// revisions were dated by a clock that was ahead, which makes the result ambiguous.
    private func newest(
        asOf time: UInt64, now: UInt64, in catalog: BackupCatalog
    ) throws(DatabaseError) -> (revision: Revision, doubt: String?) {
        guard let (reached, logs) = catalog.reached(at: time) else {
            throw DatabaseError(
                .refused,
                "\(destination.description) holds no snapshot taken at or before that time")
        }
        var events: [BackupEvent] = []
        for name in logs {
            guard case .log(let more) = try read(name).contents else { continue }
            events += more.filter { $0.revision > events.last?.revision ?? reached }
        }
        let revision = events.last { $0.at <= time }?.revision ?? reached
        let later = events.drop { $0.revision <= revision }
        guard let next = later.first else { return (revision, nil) }
        let behind = later.first { $0.at < next.at }
        guard behind != nil || next.at - min(now, next.at) > Self.clockDifferenceMax else {
            return (revision, nil)
        }
        return (
            revision,
            "revisions from \(next.revision) on were written while a clock was ahead, so the"
                + " state at that time is ambiguous; specify a revision instead"
        )
    }

    /// Returns the state at the revision that `target` finds in the catalog. It works around
    /// damaged objects, and starts over if objects are compacted or deleted while it reads.
    private func state(
        _ progress: (_ done: Int, _ total: Int) -> Void,
        at target: (BackupCatalog) throws(DatabaseError) -> Revision
    ) throws(DatabaseError) -> BackupState {
        var catalog = try catalog()
        var damaged: [BackupName: DatabaseError] = [:]
        var attempts = 1
        while true {
            let rest = catalog.without(Set(damaged.keys))
            var reading: BackupName?
            do throws(DatabaseError) {
                let revision = try target(rest)
                guard let path = rest.path(to: revision) else {
                    throw DatabaseError(
                        .refused,
                        "\(destination.description) does not cover revision \(revision); "
                            + Self.text(rest.spans))
                }
                var state = try state(along: path, to: revision, progress, &reading)
                state.findings = damaged.keys.sorted().compactMap { name in
                    damaged[name].map { BackupFinding(name, $0) }
                }
                return state
            } catch {
                let now = try self.catalog()
                if attempts < Self.attemptsMax,
                    !catalog.objects.allSatisfy(Set(now.objects).contains)
                {
                    (catalog, damaged) = (now, [:])
                    attempts += 1
                } else if let reading, error.code == .storageFailed {
                    damaged[reading] = error
                } else if error.code == .refused, let worst = damaged.keys.max(),
                    let damage = damaged[worst]
                {
                    throw DatabaseError(
                        damage.code, "\(damage.message); without it \(error.message)")
                } else {
                    throw error
                }
            }
        }
    }

    /// Rebuilds the state at `revision` by reading the objects in `path`: a snapshot, then its logs. If it throws,
    /// `reading` is the object that caused the error.
    private func state(
        along path: [BackupName], to revision: Revision,
        _ progress: (_ done: Int, _ total: Int) -> Void, _ reading: inout BackupName?
    ) throws(DatabaseError) -> BackupState {
        reading = path[0]
        progress(0, path.count)
        let first = try read(path[0])
        guard case .snapshot(let records) = first.contents else {
            preconditionFailure("internal error: a restore chain must begin with a snapshot")
        }
        var state = BackupState(
            cluster: first.cluster, revision: first.name.to, at: first.name.at, records: records)
        // The order of these dictionaries is never used; the result is sorted.
        var changed: [Bytes: MetadataRecord?] = [:]
        var known: [Bytes: Revision] = [:]
        for record in records { known[record.key] = record.createRevision }
        following: for (index, name) in path.enumerated().dropFirst() {
            reading = name
            progress(index, path.count)
            let object = try read(name)
            guard object.cluster == state.cluster, case .log(let events) = object.contents else {
                throw DatabaseError(.storageFailed, "\(name.subject) belongs to another cluster")
            }
            for event in events where event.revision > state.revision {
                guard event.revision <= revision else { break following }
                for change in event.changes {
                    switch change {
                    case .put(let key, let value, _):
                        let created = known[key] ?? event.revision
                        known[key] = created
                        changed[key] = .some(
                            MetadataRecord(
                                key: key, value: value, createRevision: created,
                                modRevision: event.revision, lease: .none))
                    case .delete(let key):
                        known[key] = nil
                        changed[key] = .some(nil)
                    }
                }
                state.revision = event.revision
                state.at = event.at
            }
        }
        var merged = records.filter { changed[$0.key] == nil }
        merged += changed.values.compactMap { $0 }
        state.records = merged.sorted { compareBytes($0.key, $1.key) < 0 }
        return state
    }
}
