// Finds out, by reading it, what can be restored from a backup.

import BackupCore
import KVBase
import ObjectStore
import ShardCore

public struct DataVerification: Sendable {
    /// The number of intact backup objects; `bytes` is their total size.
    public var objects: Int
    public var bytes: UInt64
    /// Objects that are missing or damaged. A restore may not need them.
    public var findings: [(name: String, problem: String)]
    /// The assessment of a restore of the newest state.
    public var assessment: RestoreAssessment
    /// Why a restore of the newest state would be incomplete.
    public var problems: [(name: String, problem: String)]
}

extension DataArchive {
    /// The most times that the backup is listed before it is reported as incomplete. A listing is not atomic, so one of
    /// a backup that is being written can show a false gap.
    private static let listingsMax = 3

    /// Assesses a restore to `recoveryPoint` (nil for the newest state). It reads and checks every object that the
    /// restore needs, and the alternatives to any that are unusable.
    ///
    /// `select` returns what to restore, and may first add tables that are known from elsewhere to the archive.
    /// `progress` gets counts of objects, and cancels by throwing.
    public func assess(
        at recoveryPoint: Sequencer?,
        select: (inout Archive) -> RestoreScope = { _ in .cluster(hasMetadata: false) },
        _ progress: (_ done: Int, _ total: Int) throws(DatabaseError) -> Void
    ) throws(DatabaseError) -> RestoreAssessment {
        var checks = ObjectChecks(self)
        try checks.read(knownDamage.sorted(), progress)
        return try assess(at: recoveryPoint, &checks, select, progress)
    }

    /// Reads and checks every object of the backup, and assesses a restore of the newest state.
    public func verify(
        select: (inout Archive) -> RestoreScope = { _ in .runningCluster },
        _ progress: (_ done: Int, _ total: Int) throws(DatabaseError) -> Void
    ) throws(DatabaseError) -> DataVerification {
        var checks = ObjectChecks(self)
        try checks.read(try store.list(prefix: ObjectID.prefix(of: encryption.cluster)), progress)
        let assessment = try assess(at: nil, &checks, select, progress)
        var problems = checks.problems
        for name in assessment.archive.unusable.intersection(assessment.archive.names)
        where problems[name] == nil {
            problems[name] = "the object \(name) of the data backup is missing"
        }
        return DataVerification(
            objects: checks.intact, bytes: checks.bytes,
            findings: problems.sorted { $0.key < $1.key }.map { ($0.key, $0.value) },
            assessment: assessment, problems: assessment.problems)
    }

    /// Checks every object like `verify`, and also checks that the tables can be restored under their names, as the
    /// restore of a lost cluster does. `metadata` holds the tables of the metadata backup, if any. `now` is in
    /// milliseconds since 1970.
    public func verifyOffline(
        _ metadata: MetadataTables?, now: UInt64,
        _ progress: (_ done: Int, _ total: Int) throws(DatabaseError) -> Void
    ) throws(DatabaseError) -> DataVerification {
        var result = try verify(
            select: { known in
                if let metadata { known.adopt(metadata, at: nil) }
                return .cluster(hasMetadata: metadata != nil)
            }, progress)
        let assessment = result.assessment
        let keyspace = assessment.tables.first { $0.table.name == Table.keyspace }.flatMap {
            try? Coverage(assessment.archive).plan(restoring: $0.table, at: nil)
        }
        let names = try NameCheck(assessment, keyspace: keyspace, in: self, now: now) {}
        let emptyPages = Set(assessment.archive.pages.filter { $0.header.records == 0 }.map(\.name))
        for found in assessment.tables {
            let isEmpty = found.inputs.isSubset(of: emptyPages)
            if case .nameless(let problem) = names.verdict(on: found.table, isEmpty: isEmpty) {
                result.problems.append((found.table.name, problem))
            }
        }
        result.problems += names.vanishedTables(metadata)
        return result
    }

    private func assess(
        at recoveryPoint: Sequencer?, _ checks: inout ObjectChecks,
        _ select: (inout Archive) -> RestoreScope,
        _ progress: (_ done: Int, _ total: Int) throws(DatabaseError) -> Void
    ) throws(DatabaseError) -> RestoreAssessment {
        var listings = 0
        while true {
            var known = try load()
            listings += 1
            let (scope, names) = (select(&known), known.names)
            try checks.read([known.catalogue], progress)
            var assessment: RestoreAssessment
            var failures: Int
            repeat {
                failures = checks.unusable.count
                known.unusable.formUnion(checks.unusable.intersection(names))
                known.unusable.formUnion(checks.problems.keys)
                assessment = RestoreAssessment(
                    known, at: recoveryPoint, scope: scope, listing: ListingFacts(known))
                try checks.read(assessment.inputs, progress)
            } while checks.unusable.count > failures
            if assessment.isComplete || listings == Self.listingsMax { return assessment }
        }
    }
}

extension ListingFacts {
    fileprivate init(_ archive: Archive) {
        func written(_ id: ObjectID) -> UInt64 { min(id.time, .max / 1_000_000) * 1_000_000 }
        self.init()
        let names = archive.names
        let unknown = archive.unusable.subtracting(names).sorted().compactMap { ObjectID($0) }
        // Compacted changes (`.part`) are ignored without the object that describes them (`.fold`).
        unreadable = unknown.filter { $0.kind != .catalogue && $0.kind != .part }.map {
            ($0.name, written($0))
        }
        newestWrite = names.compactMap { ObjectID($0) }.map(written).max() ?? .max
        if let newest = unknown.last(where: { $0.kind == .catalogue }),
            newest.name >= archive.catalogue
        {
            catalogProblem =
                "the newest catalog, \(newest.name), cannot be read: tables may be missing or have outdated names"
        } else if archive.catalogue.isEmpty {
            catalogProblem =
                "the backup has no catalog: table names are unknown, and whole tables may be missing"
        }
    }
}
