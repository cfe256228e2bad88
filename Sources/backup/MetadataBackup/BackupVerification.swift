// Reads every object of a backup, and names what is damaged and what is missing.

import KVBase
import ObjectStore

/// A problem found in a metadata backup. `name` is an object or a range of revisions, and `problem` completes the
/// sentence, as in "revision 7" and "cannot be restored".
public struct BackupFinding: Hashable, Sendable {
    public var name: String
    public var problem: String

    public var text: String { "\(name) \(problem)" }

    init(name: String, problem: String) {
        self.name = name
        self.problem = problem
    }

    /// Creates the finding for the object `name`, which could not be used because of `error`.
    init(_ name: BackupName, _ error: DatabaseError) {
        self.name = name.text
        let subject = name.subject + " "
        problem =
            error.message.hasPrefix(subject)
            ? String(error.message.dropFirst(subject.count)) : "cannot be read: \(error.message)"
    }
}

/// The result of verifying a metadata backup.
public struct BackupVerification: Sendable {
    public var objects = 0
    public var bytes: UInt64 = 0
    public var findings: [BackupFinding] = []
    /// The revisions that can be restored from intact objects.
    public var spans: [ClosedRange<Revision>] = []
    /// The ranges of revisions that were never backed up, as recorded by the snapshot that ended each gap. They do not
    /// count as `findings`.
    public var gaps: [ClosedRange<Revision>] = []

    /// A one-line result, such as `12 objects: all intact`, or else the first problem.
    public var summary: Result<String, DatabaseError> {
        guard !spans.isEmpty else {
            return .failure(DatabaseError(.storageFailed, "nothing can be restored"))
        }
        guard let first = findings.first else {
            return .success("\(objects) objects: all intact")
        }
        let others = findings.count == 1 ? "" : ", and \(findings.count - 1) more"
        return .failure(DatabaseError(.storageFailed, first.text + others))
    }
}

extension BackupArchive {
    /// Reads every object, and reports what is damaged or missing. `progress` counts objects, and
    /// cancels by throwing.
    public func verify(
        progress: (_ done: Int, _ total: Int) throws(DatabaseError) -> Void = { _, _ in }
    ) throws(DatabaseError) -> BackupVerification {
        var catalog = try catalog()
        for _ in 1..<Self.attemptsMax {
            let result = try verify(catalog, progress)
            let now = try self.catalog()
            // An object deleted meanwhile was not damaged, and its replacement has not been seen.
            if result.findings.isEmpty || catalog.objects.allSatisfy(Set(now.objects).contains) {
                return result
            }
            catalog = now
        }
        return try verify(catalog, progress)
    }

    private func verify(
        _ catalog: BackupCatalog,
        _ progress: (_ done: Int, _ total: Int) throws(DatabaseError) -> Void
    ) throws(DatabaseError) -> BackupVerification {
        var result = BackupVerification()
        var unsound: Set<BackupName> = []
        var gapStarts: [Revision: Revision] = [:]
        var cluster: UInt64?
        for (index, name) in catalog.objects.enumerated() {
            try progress(index, catalog.objects.count)
            do throws(DatabaseError) {
                let bytes = try destination.get(name.text)
                result.objects += 1
                result.bytes += UInt64(bytes.count)
                let object = try BackupObject(bytes, named: name, keys: keys)
                if let cluster, cluster != object.cluster {
                    throw DatabaseError(
                        .storageFailed, "\(name.subject) belongs to another cluster")
                }
                cluster = object.cluster
                gapStarts[name.to] = object.gapFrom ?? gapStarts[name.to]
            } catch {
                // An object that is unavailable or forbidden is not damaged.
                guard error.code == .storageFailed else { throw error }
                result.findings.append(BackupFinding(name, error))
                unsound.insert(name)
            }
        }
        try progress(catalog.objects.count, catalog.objects.count)
        for stranger in catalog.strangers {
            result.findings.append(
                BackupFinding(name: stranger, problem: "is not a backup object"))
        }
        result.spans = catalog.without(unsound).spans
        for hole in catalog.holes(between: result.spans) {
            // A gap reaches up to the snapshot that closed it.
            let gapFrom = max(
                gapStarts[hole.upperBound.next()] ?? hole.upperBound.next(), hole.lowerBound)
            if gapFrom <= hole.upperBound { result.gaps.append(gapFrom...hole.upperBound) }
            guard hole.lowerBound < gapFrom else { continue }
            let last = Revision(gapFrom.rawValue - 1)
            let isOne = hole.lowerBound == last
            result.findings.append(
                BackupFinding(
                    name: isOne ? "revision \(last)" : "revisions \(hole.lowerBound) to \(last)",
                    problem: "cannot be restored: objects are missing or damaged"))
        }
        return result
    }
}
