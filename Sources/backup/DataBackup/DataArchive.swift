// A cluster's data backup at one destination: a directory or a bucket.

import BackupCore
import Compression
import KVBase
import ObjectStore
import ShardCore
import Synchronization

/// A data backup destination and its encryption keys.
public final class DataBackupDestination: Sendable {
    public let store: any ObjectStore
    let keys: ArchiveKeys
    private let clock: @Sendable () -> UInt64
    /// By cluster. One for all who ask: it remembers what it has looked at.
    private let archives = Mutex<[UInt64: DataArchive]>([:])

    /// As the settings have them; `keyFile`: nil for no encryption. `clock`: as an archive has it.
    public init(
        _ place: String, credentials: String?, keyFile: String?,
        clock: @escaping @Sendable () -> UInt64
    ) throws(DatabaseError) {
        self.clock = clock
        store = try ObjectStoreLocation.open(place, credentials: credentials, creates: true)
        keys = try ArchiveKeys(file: keyFile)
    }

    /// A backup to restore from or to verify. Every write to it fails.
    public init(readOnly store: any ObjectStore, keys: ArchiveKeys) {
        self.store = ReadOnlyStore(store)
        self.keys = keys
        // Only new objects need the time.
        clock = { 0 }
    }

    public var isEncrypted: Bool { !keys.isEmpty }

    public func archive(of cluster: UInt64) -> DataArchive {
        archives.withLock { archives in
            let archive =
                archives[cluster]
                ?? DataArchive(store, keys: keys, cluster: cluster, clock: clock)
            archives[cluster] = archive
            return archive
        }
    }

    /// The clusters of which something is there.
    public func clusters() throws(DatabaseError) -> [UInt64] {
        Set(try store.list().compactMap { ObjectID($0)?.cluster }).sorted()
    }
}

/// Calls block: they belong on a thread of their own. May be used by several at once.
public final class DataArchive: Sendable {
    /// What objects say of themselves never changes, so none is looked at twice.
    struct Memory {
        /// Objects that turned out to be damaged behind a description that is right.
        var damaged: Set<String> = []
        /// Those that no catalogue has yet.
        var pages: [String: StoredPage] = [:]
        var sets: [String: ChangeSet] = [:]
        /// Name of the newest catalogue that was stored from here.
        var catalogue = ""
    }

    public let store: any ObjectStore
    let seal: ObjectEncryption
    /// Milliseconds since 1970, for names of objects.
    let clock: @Sendable () -> UInt64
    let memory = Mutex(Memory())
    var knownDamage: Set<String> { memory.withLock { $0.damaged } }

    /// `cluster`: whose objects are read and written; others in the same place are left alone. `clock`: milliseconds since
    /// 1970.
    public init(
        _ store: any ObjectStore, keys: ArchiveKeys, cluster: UInt64,
        clock: @escaping @Sendable () -> UInt64
    ) {
        self.store = store
        self.clock = clock
        seal = ObjectEncryption(cluster: cluster, keys: keys)
    }

    /// What was found damaged is tried again.
    public func forgetDamage() { memory.withLock { $0.damaged = [] } }

    // MARK: Writing

    /// The object with the changes of some runs, not stored yet, and what it is.
    public func encodeChanges(
        _ runs: [(run: GroupRun, changes: ChangeList)]
    ) throws(DatabaseError) -> (name: String, bytes: Bytes, set: ChangeSet) {
        var writer = ObjectWriter(
            newID(.changes), seal, version: ObjectVersion(runs.map(\.run)),
            level: Zstd.levelFast)
        var all = ChangeList()
        for (_, changes) in runs { all.append(contentsOf: changes) }
        try all.forEachVersion { (change) throws(DatabaseError) in try writer.add(change) }
        try writer.endRows()
        let set = ChangeSet(name: writer.id.name, runs: runs.map(\.run), parts: writer.parts)
        return (set.name, try writer.finish(Self.description(of: set)), set)
    }

    func newID(_ kind: ObjectID.Kind, after time: UInt64 = 0) -> ObjectID {
        ObjectID(kind, of: seal.cluster, at: max(clock(), time + 1))
    }

    static func description(of set: ChangeSet) -> Bytes {
        var writer = ByteWriter()
        set.encode(into: &writer)
        return writer.take()
    }

    /// Stores an object and reads it back: what does not come back as it was is an error.
    func storeSurely(_ name: String, _ bytes: Bytes) throws(DatabaseError) {
        try store.putUnconfirmed(name, bytes) { _ in }
        guard try store.get(name) == bytes else {
            throw DatabaseError(
                .storageFailed,
                "backup upload verification failed: \(store.description) returned different"
                    + " bytes for \(name) than were written")
        }
    }

    // MARK: Reading

    func object(
        _ name: String, in store: any ObjectStore
    ) throws(DatabaseError) -> StoredObject {
        let source: StoredObject.Source = { (part) throws(DatabaseError) in
            try store.get(name, part)
        }
        do throws(DatabaseError) {
            return try StoredObject(name, seal, from: source)
        } catch {
            // It may have been damaged on its way only.
            guard error.fault == .damaged else { throw error }
            return try StoredObject(name, seal, from: source)
        }
    }

    /// What an object of changes says of itself, with its size. The changes are left alone. `store`: where the object
    /// waits, if it is not here yet.
    public func changeSet(
        _ name: String, in store: any ObjectStore
    ) throws(DatabaseError) -> (set: ChangeSet, bytes: UInt64) {
        let object = try object(name, in: store)
        return (try Self.changeSet(object), object.bytes)
    }

    static func changeSet(_ object: StoredObject) throws(DatabaseError) -> ChangeSet {
        try object.describe { (reader) throws(DatabaseError) in try ChangeSet(from: &reader) }
    }

    static func page(_ object: StoredObject) throws(DatabaseError) -> StoredPage {
        let header = try object.describe { (reader) throws(DatabaseError) in
            try PageHeader(from: &reader)
        }
        return StoredPage(name: object.id.name, bytes: object.bytes, header: header)
    }

    func reading<Result>(
        _ name: String, _ body: (StoredObject) throws(DatabaseError) -> Result
    ) throws(DatabaseError) -> Result {
        try noting(name) { () throws(DatabaseError) in try body(try object(name, in: store)) }
    }

    /// Remembers it when the object turns out to be damaged: the next look at the backup goes round it.
    func noting<Result>(
        _ name: String, _ body: () throws(DatabaseError) -> Result
    ) throws(DatabaseError) -> Result {
        do throws(DatabaseError) {
            return try body()
        } catch {
            if error.fault == .damaged { memory.withLock { _ = $0.damaged.insert(name) } }
            throw error
        }
    }
}
