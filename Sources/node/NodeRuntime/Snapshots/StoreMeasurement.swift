import KVBase
import NodeCore

/// Measures the size of a store by scanning it. The scan ends when this object is released.
final class StoreMeasurement {
    let store: StoreID
    /// The bytes measured so far, which are a lower bound.
    private(set) var bytes: UInt64 = 0
    private let source: ReplicaStore
    private let disk: Disk
    private let jobs: Completions

    init(of source: ReplicaStore, on disk: Disk, jobs: Completions) {
        (self.source, self.disk, self.jobs) = (source, disk, jobs)
        store = source.id
        request(StorageLayout.records(store))
    }

    private func request(_ range: KeyRange) {
        disk.scheduler.request(.repair) { [weak self] grant in
            self?.measure(range, bytesMax: grant.bytes)
        }
    }

    private func measure(_ range: KeyRange, bytesMax: Int) {
        let (disk, taken) = (disk, source)
        let view = Result { () throws(DatabaseError) in try StoreView(of: taken) }
        jobs.fetch(on: disk.transferThreads.reader) {
            Result { () throws(DatabaseError) in try Self.read(range, of: view.get(), bytesMax) }
        } then: { [weak self] (result: Result<(Int, Bytes?), DatabaseError>) in
            switch result {
            case .failure(let error):
                disk.report(error)
                self?.request(range)
            case .success((let read, let last)):
                disk.scheduler.charge(.repair, bytes: read)
                self?.bytes += UInt64(read)
                if let last { self?.request(KeyRange(start: last + [0], end: range.end)) }
            }
        }
    }

    /// Scans about `bytesMax` bytes of `range`. Returns the bytes read, and the key after which to continue; the key is
    /// nil if the range has ended.
    private static func read(
        _ range: KeyRange, of view: StoreView, _ bytesMax: Int
    ) throws(DatabaseError) -> (Int, Bytes?) {
        var bytes = 0
        var last: Bytes?
        let passed = try view.scan(range) { key, value in
            bytes += key.count + value.count
            if bytes >= bytesMax { last = Bytes(key) }
            return last == nil
        }
        return (bytes, last ?? passed)
    }
}
