// The contents of a backup, as described by its objects.

import KVBase
import ShardCore

/// A table, and the period during which it had its name.
public struct TableEntry: Hashable, Sendable {
    public var table: Table
    public var since: Sequencer
    /// When the table was dropped or renamed, or nil if it still has the name.
    public var until: Sequencer?

    public init(table: Table, since: Sequencer, until: Sequencer? = nil) {
        self.table = table
        self.since = since
        self.until = until
    }
}

/// A recovery point that is exempt from retention.
public struct PinnedRecoveryPoint: Hashable, Sendable {
    public var recoveryPoint: Sequencer
    /// The operator's reason for pinning the recovery point.
    public var note: String

    public init(recoveryPoint: Sequencer, note: String) {
        self.recoveryPoint = recoveryPoint
        self.note = note
    }
}

public struct Archive: Hashable, Sendable, ByteCodable {
    public var pages: [StoredPage] = []
    public var sets: [ChangeSet] = []
    public var tables: [TableEntry] = []
    public var kept: [PinnedRecoveryPoint] = []
    /// The name of the newest catalogue object (a stored `Archive`) that this value includes. It is not encoded.
    public var catalogue = ""
    /// The names of known objects that are missing or damaged.
    public var unusable: Set<String> = []
    /// The unusable objects that are offline in an archive storage class, such as Glacier. This set
    /// is not stored.
    public var archived: Set<String> = []

    public init() {}

    /// Whether the object can be read, as far as is known.
    public func isUsable(_ name: String) -> Bool { !name.isEmpty && !unusable.contains(name) }

    /// The names of the objects that the archive describes, without those that were deleted.
    public var names: Set<String> {
        var names = Set(pages.map(\.name))
        for set in sets {
            names.insert(set.name)
            for part in set.parts where part.name != ChangePart.gone { names.insert(part.name) }
        }
        return names
    }

    var unknownObjects: [String] {
        unusable.isEmpty ? [] : unusable.subtracting(names).sorted()
    }

    /// Removes the descriptions of the objects `names`, after retention has deleted them from the store.
    public mutating func forget(_ names: Set<String>) {
        guard !names.isEmpty else { return }
        pages.removeAll { names.contains($0.name) }
        sets.removeAll { names.contains($0.name) }
        for set in sets.indices {
            for part in sets[set].parts.indices where names.contains(sets[set].parts[part].name) {
                sets[set].parts[part].name = ChangePart.gone
            }
        }
        unusable.subtract(names)
        archived.subtract(names)
    }
}
