// Validates requests to create a table, and divides a new table's key space into shards.

import KVBase
import ShardCore

enum TableRules {
    /// Returns why the table cannot be created as requested, or nil if it can.
    static func objection(
        to request: TableRequest, splitBytesMax: Int, recordBytesMax: Int = .max
    ) -> DatabaseError? {
        guard
            case .create(
                let name, let partitioning, _, let replicas, let splits, _, let acks, let quorum, _) =
                request
        else { return nil }
        if quorum != nil {
            guard partitioning != .range else {
                return DatabaseError(
                    .invalidRequest, "a quorum table must be a HASH table, not a RANGE table")
            }
            guard acks == .majority else {
                return DatabaseError(
                    .invalidRequest,
                    "a quorum table does not accept ACKS; set its write quorum with WRITE"
                )
            }
        }
        guard name != Table.keyspace || partitioning == .range else {
            return DatabaseError(
                .invalidRequest,
                "table \(name) must be a RANGE table, because Redis keys are stored in order")
        }
        let database = DatabaseID(tableName: name)
        if database?.hasTables == false || partitioning.usesSlots {
            guard quorum == nil, partitioning.usesSlots || partitioning == .range && splits.isEmpty
            else {
                return DatabaseError(
                    .invalidRequest,
                    "a database has either one shard or hash slots, and no quorum options: see kvctl database create --help"
                )
            }
        }
        guard database != nil || isValid(name) else {
            return DatabaseError(
                .invalidRequest,
                "a table name must be 1 to \(Limits.tableNameBytesMax) printable ASCII "
                    + "characters without spaces, and must not start with '_'")
        }
        if quorum != nil, let replicas, !(1...5 ~= replicas) {
            return DatabaseError(
                .invalidRequest,
                "a quorum table must have 1 to 5 replicas, not \(replicas)")
        }
        if quorum == nil, let replicas, let error = objection(toReplicas: Int(replicas)) {
            return error
        }
        switch partitioning {
        case .hash(let count, _):
            guard splits.isEmpty else {
                return DatabaseError(.invalidRequest, "a HASH table does not accept split points")
            }
            guard Partitioning.virtualRangeBounds.contains(count) else {
                return DatabaseError(
                    .invalidRequest,
                    "a HASH table must have \(Partitioning.virtualRangeBounds.lowerBound) to "
                        + "\(Partitioning.virtualRangeBounds.upperBound) virtual ranges, not "
                        + "\(count)"
                )
            }
            return nil
        case .range:
            return objection(to: splits, bytesMax: splitBytesMax)
                ?? ranges(of: partitioning, splits: splits).lazy
                .compactMap { $0.sizeError(recordBytesMax: recordBytesMax) }
                .first
        }
    }

    /// Returns why a Raft table cannot have this many replicas, or nil if it can.
    static func objection(toReplicas count: Int) -> DatabaseError? {
        [1, 3, 5].contains(count)
            ? nil
            : DatabaseError(.invalidRequest, "a table must have 1, 3 or 5 replicas, not \(count)")
    }

    static func isValid(_ name: String) -> Bool {
        Bytes(name.utf8).withUnsafeBytes { Limits.isValidTableName($0) }
    }

    /// Returns the routed key ranges of a new table's shards, in order. Together they cover the whole key space.
    static func ranges(of partitioning: Partitioning, splits: [Bytes]) -> [KeyRange] {
        switch partitioning {
        case .hash(let count, _): (0..<count).map { partitioning.routedRange(ofVirtualRange: $0) }
        case .range:
            (0...splits.count).map {
                KeyRange(
                    start: $0 == 0 ? [] : splits[$0 - 1],
                    end: $0 == splits.count ? nil : splits[$0])
            }
        }
    }

    private static func objection(to splits: [Bytes], bytesMax: Int) -> DatabaseError? {
        guard splits.count < Limits.initialShardsMax else {
            return DatabaseError(
                .tooLarge, "a table can be created with at most \(Limits.initialShardsMax) shards")
        }
        var previous: Bytes = []
        var total = 0
        for split in splits {
            guard split.count <= Limits.keyBytesMax else {
                return DatabaseError(
                    .tooLarge,
                    "a split point can have at most \(Limits.keyBytesMax) bytes, not "
                        + "\(split.count)")
            }
            guard compareBytes(previous, split) < 0 else {
                return DatabaseError(
                    .invalidRequest, "split points must be non-empty and strictly ascending")
            }
            previous = split
            total += split.count
        }
        guard total <= bytesMax else {
            return DatabaseError(
                .tooLarge,
                "the split points total \(total) bytes, but at most \(bytesMax) are allowed")
        }
        return nil
    }
}
