// The records that a large transaction is going to read, looked up over several turns before it is applied in one.

import KVBase
import ReplicationCore
import ShardCore

extension Transaction {
    /// An empty one takes a place in its entry too.
    public var recordCount: Int { max(1, watched.count + encodedCount) }

    /// It has an entry of the log to itself.
    public var isLarge: Bool { recordCount > RequestQueue.entryOperationsMax }
}

extension LogEntry {
    public var isLargeTransaction: Bool { withLargeTransaction { _ in true } ?? false }

    /// Nil when it is anything else.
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

/// It stays true only while nothing is applied to its replica. A key that it lacks is read from the engine.
public struct FetchedRecords {
    public struct Finding {
        fileprivate let key: Bytes
        /// Nil: there is no record.
        public let version: RecordVersion?
        /// Nil also where only the version is kept.
        public let record: Bytes?
    }

    /// Storage keys that are still to be looked up, each once.
    public private(set) var wanted: ArraySlice<Bytes> = []
    private let versionKeys: [Bytes]
    /// By the hash of the key.
    private var findings: [UInt64: Finding] = [:]
    private var bytesLeft: Int

    /// Once the records have more than `bytesMax`, only the versions are still wanted.
    public init(records: [Bytes], versions: [Bytes], bytesMax: Int) {
        versionKeys = versions
        bytesLeft = bytesMax
        want(records + versions)
        findings.reserveCapacity(wanted.count)
    }

    /// Looks the first of `wanted` up, after which others may be wanted than before. An error or a damaged record ends
    /// the fetching: applying meets it too, and knows what to do about it.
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

    /// `hash`: the `stableHash` of the key.
    public func finding(of key: UnsafeRawBufferPointer, hash: UInt64) -> Finding? {
        guard let finding = findings[hash],
            finding.key.withUnsafeBytes({ compareBytes($0, key) == 0 })
        else { return nil }
        return finding
    }

    private static func hash(_ key: Bytes) -> UInt64 { key.withUnsafeBytes { stableHash($0) } }
}
