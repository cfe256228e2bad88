import BackupCore
import KVBase
import NodeCore
import ObjectStore
import ShardCore

/// Estimates a restore's uncompressed size. The catalog has only compressed sizes, so the block indexes of a sample of
/// objects are read.
public struct RestoreSize {
    /// One table's rows in one object.
    private struct Extent {
        let name: String
        let table: TableID
        let rows: UInt64
        /// The key ranges that the restore reads from the object.
        var ranges: [KeyRange] = []

        func bytes(in archive: DataArchive) throws(DatabaseError) -> Int {
            let object = try archive.object(name, in: archive.store)
            let overhead = table.isStream ? RestoreSize.streamRowOverhead : RestoreSize.rowOverhead
            return Set(ranges.flatMap { object.blocks(of: table, in: $0) }).map {
                object.blocks[$0]
            }
            .reduce(0) { $0 + max(0, Int($1.plainBytes) - Int($1.rows) * overhead) }
        }
    }

    /// The most objects that are sampled, since each costs a request to the store.
    private static let samplesMax = 16
    /// The bytes of a row that are neither key nor value: two lengths and the record's header.
    private static let rowOverhead = 8 + StorageLayout.recordHeaderByteCount
    /// The overhead of a quorum replica's row, which also has the change's sequencer and five more
    /// bytes of key.
    private static let streamRowOverhead = rowOverhead + Sequencer.byteCount + 5

    private var extents: [Extent] = []
    private var indexes: [TableID: [String: Int]] = [:]

    public init(of plans: [RestorePlan]) {
        for plan in plans {
            for piece in plan.pieces {
                guard let page = piece.page else { continue }
                add(piece.range, of: plan.table, in: page.name, rows: page.header.records)
            }
            guard let first = plan.pieces.first else { continue }
            let range = KeyRange(start: first.range.start, end: plan.pieces.last?.range.end)
            for part in plan.changes {
                add(range, of: plan.table, in: part.name, rows: part.changes)
            }
        }
    }

    /// Estimates the bytes of keys and values, counting every stored version. Nil if an object cannot be read.
    public func bytes(in archive: DataArchive) -> UInt64? {
        var total = 0.0
        do throws(DatabaseError) {
            try archive.store.pool.forEach(sample) { (item) throws(DatabaseError) in
                item.weight * Double(try item.extent.bytes(in: archive))
            } consume: { (_, bytes) throws(DatabaseError) in
                total += try bytes.get()
            }
        } catch {
            return nil
        }
        return UInt64(exactly: total.rounded())
    }

    private mutating func add(_ range: KeyRange, of table: TableID, in name: String, rows: UInt64) {
        guard rows > 0 else { return }
        let index = indexes[table]?[name] ?? extents.count
        if index == extents.count {
            indexes[table, default: [:]][name] = index
            extents.append(Extent(name: name, table: table, rows: rows))
        }
        extents[index].ranges.append(range)
    }

    /// A sample of `extents` (each is one table's rows in one object), chosen at equal distances in the sequence of all
    /// rows. The sum of their sizes, each multiplied by its `weight`, estimates the total size.
    private var sample: [(extent: Extent, weight: Double)] {
        guard extents.count > Self.samplesMax else { return extents.map { ($0, 1) } }
        let step = extents.reduce(0.0) { $0 + Double($1.rows) } / Double(Self.samplesMax)
        var passed = 0.0
        return extents.compactMap { extent in
            let rows = Double(extent.rows)
            let hits = ((passed + rows) / step).rounded() - (passed / step).rounded()
            passed += rows
            return hits > 0 ? (extent, hits * step / rows) : nil
        }
    }
}
