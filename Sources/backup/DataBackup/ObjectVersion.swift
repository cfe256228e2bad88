// The format version of a backup object.

import BackupCore
import KVBase
import ShardCore

/// The format version of a backup object; the raw value is its magic number. Each object is written with the lowest
/// version that can represent its contents. An older release thus reads every object that it can, and reports the
/// others as too new instead of misreading them.
enum ObjectVersion: UInt64, Comparable {
    case tables = 0x3130_4154_4144_4B52  // "RKDATA01"
    /// Adds the per-replica backups (streams) of quorum tables.
    case streams = 0x3230_4154_4144_4B52  // "RKDATA02"
    /// Adds flush events (`RangeEvent.Kind.flushed`) and tables that are partitioned by hash slot.
    case databases = 0x3330_4154_4144_4B52  // "RKDATA03"

    static let newest = databases

    static func < (left: Self, right: Self) -> Bool { left.rawValue < right.rawValue }

    init(rowsOf table: TableID) { self = table.isStream ? .streams : .tables }

    init(_ page: PageHeader) {
        self = page.partitioning.usesSlots ? .databases : Self(rowsOf: page.table)
    }

    init(_ runs: [GroupRun]) {
        let hasDatabases = runs.lazy.flatMap(\.events).contains { event in
            if case .created(let partitioning) = event.kind { return partitioning.usesSlots }
            return event.kind == .flushed
        }
        self =
            hasDatabases ? .databases : runs.contains(where: \.group.isStream) ? .streams : .tables
    }

    init(_ catalog: Archive) {
        self = .tables
        for table in catalog.tables.lazy.map(\.table) {
            if table.quorum != nil { self = max(self, .streams) }
            if table.partitioning.usesSlots { self = .databases }
        }
        for page in catalog.pages { self = max(self, Self(page.header)) }
        for set in catalog.sets { self = max(self, Self(set.runs)) }
    }
}
