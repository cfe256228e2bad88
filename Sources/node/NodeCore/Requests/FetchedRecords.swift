import KVBase
import ReplicationCore
import ShardCore

extension Transaction {
    /// The number of records that the transaction counts toward the limit of a log entry: its watched keys and
    /// operations, and at least one.
    public var recordCount: Int { max(1, watched.count + encodedCount) }

    /// Whether the transaction exceeds `RequestQueue.entryOperationsMax` records, and so gets a log entry to itself.
    public var isLarge: Bool { recordCount > RequestQueue.entryOperationsMax }
}

extension LogEntry {
    public var isLargeTransaction: Bool { withLargeTransaction { _ in true } ?? false }

    /// Calls `body` if the entry holds a large transaction, and returns nil otherwise.
    public func withLargeTransaction<R>(_ body: (Transaction) -> R) -> R? {
        payload.withUnsafeBytes { payload in
            guard kind == .command, var batch = try? CommandBatch(payload), batch.count == 1,
                case .write(let operation) = try? batch.next(), operation.code == .transact
            else { return nil }
            var reader = ByteReader(operation.value)
            return (try? Transaction(from: &reader)).flatMap { $0.isLarge ? body($0) : nil }
        }
    }
}

/// The records that were looked up in advance for a large transaction. They are valid only until the replica applies something.
/// A key that is missing here is read from the engine.
public struct FetchedRecords {
    public struct Finding {
        fileprivate let key: Bytes
        /// The record's version, or nil if there is no record.
        public let version: RecordVersion?
        /// The record's bytes; nil if there is none, or only its version was kept.
        public let record: Bytes?
    }

    /// Storage keys that are still to be looked up, each once.
    public private(set) var wanted: ArraySlice<Bytes> = []
    private let versionKeys: [Bytes]
    /// The records found so far, by the hash of their key.
    private var findings: [UInt64: Finding] = [:]
    private var bytesLeft: Int

    /// Prepares to look up the whole record for the storage keys in `records`, and only the version for those in
    /// `versions`. Once the records exceed `bytesMax` bytes, only the keys in `versions` are still looked up.
    public init(records: [Bytes], versions: [Bytes], bytesMax: Int) {
        versionKeys = versions
        bytesLeft = bytesMax
        want(records + versions)
        findings.reserveCapacity(wanted.count)
    }

    /// Looks up the first key in `wanted`, which may change the rest. An error or a damaged record ends the
    /// prefetching, and is handled when the transaction is applied.
    public mutating func findNext(_ lookUp: (Bytes) throws -> Bytes?) {
        let key = wanted.removeFirst()
        let record: Bytes?
        do { record = try lookUp(key) } catch { return want([]) }
        let version = record?.withUnsafeBytes { StoredRecord($0)?.version }
        guard record == nil || version != nil else { return want([]) }
        let kept = bytesLeft >= 0 ? record : nil
        findings[Self.hash(key)] = Finding(key: key, version: version, record: kept)
        guard let kept else { return }
        bytesLeft -= kept.count
        if bytesLeft < 0 { want(versionKeys) }
    }

    private mutating func want(_ keys: [Bytes]) {
        var seen = Set(findings.keys)
        wanted = keys.filter { seen.insert(Self.hash($0)).inserted }[...]
    }

    /// Returns the prefetched result for a storage key, or nil if the key was not looked up. `hash` is the key's
    /// `stableHash`.
    public func finding(of key: UnsafeRawBufferPointer, hash: UInt64) -> Finding? {
        guard let finding = findings[hash],
            finding.key.withUnsafeBytes({ compareBytes($0, key) == 0 })
        else { return nil }
        return finding
    }

    private static func hash(_ key: Bytes) -> UInt64 { key.withUnsafeBytes { stableHash($0) } }
}
