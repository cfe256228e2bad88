// A cluster's data backup at one destination: a directory or a bucket.

import BackupCore
import Compression
import KVBase
import ObjectStore
import Synchronization

/// A data backup destination and its encryption keys.
public final class DataBackupDestination: Sendable {
    public let store: any ObjectStore
    let keys: ArchiveKeys
    private let clock: @Sendable () -> UInt64
    /// One shared `DataArchive` per cluster, because each caches the descriptions that it has read.
    private let archives = Mutex<[UInt64: DataArchive]>([:])

    /// Opens the destination that the settings name. A nil `keyFile` disables encryption.
    public init(
        _ location: String, credentials: String?, keyFile: String?,
        clock: @escaping @Sendable () -> UInt64
    ) throws(DatabaseError) {
        self.clock = clock
        store = try ObjectStoreLocation.open(location, credentials: credentials, creates: true)
        keys = try ArchiveKeys(file: keyFile)
    }

    /// Opens a backup to restore from or to verify. Every write through this destination fails.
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

    /// Returns the clusters that have objects at this destination.
    public func clusters() throws(DatabaseError) -> [UInt64] {
        Set(try store.list().compactMap { ObjectID($0)?.cluster }).sorted()
    }
}

/// One cluster's data backup in an object store. It is thread-safe, and its calls block.
public final class DataArchive: Sendable {
    /// The cached descriptions of backup objects, which never change, and the names of objects found to be damaged.
    struct Memory {
        /// The objects that have a valid description but turned out to be damaged.
        var damaged: Set<String> = []
        /// The descriptions of the backup pages that no catalogue contains yet, by object name. `sets` has the same for
        /// change sets.
        var pages: [String: StoredPage] = [:]
        var sets: [String: ChangeSet] = [:]
        /// The name of the newest catalogue that this process has stored.
        var catalogue = ""
    }

    public let store: any ObjectStore
    let encryption: ObjectEncryption
    /// Returns the time for the names of new objects, in milliseconds since 1970.
    let clock: @Sendable () -> UInt64
    let memory = Mutex(Memory())
    var knownDamage: Set<String> { memory.withLock { $0.damaged } }

    /// Opens the backup of `cluster` in `store`; other clusters' objects are ignored. `clock` returns milliseconds
    /// since 1970.
    public init(
        _ store: any ObjectStore, keys: ArchiveKeys, cluster: UInt64,
        clock: @escaping @Sendable () -> UInt64
    ) {
        self.store = store
        self.clock = clock
        encryption = ObjectEncryption(cluster: cluster, keys: keys)
    }

    /// Forgets which objects were damaged, so that they are tried again.
    public func forgetDamage() { memory.withLock { $0.damaged = [] } }

    // MARK: Writing

    /// Encodes ranges of log entries and their changes as one backup object. Returns its name, bytes and description.
    public func encodeChanges(
        _ runs: [(run: GroupRun, changes: ChangeList)]
    ) throws(DatabaseError) -> (name: String, bytes: Bytes, set: ChangeSet) {
        var writer = ObjectWriter(
            newID(.changes), encryption, version: ObjectVersion(runs.map(\.run)),
            level: Zstd.levelFast)
        var all = ChangeList()
        for (_, changes) in runs { all.append(contentsOf: changes) }
        try all.forEachVersion { (change) throws(DatabaseError) in try writer.add(change) }
        try writer.endRows()
        let set = ChangeSet(name: writer.id.name, runs: runs.map(\.run), parts: writer.parts)
        return (set.name, try writer.finish(set.encoded()), set)
    }

    func newID(_ kind: ObjectID.Kind, after time: UInt64 = 0) -> ObjectID {
        ObjectID(kind, of: encryption.cluster, at: max(clock(), time + 1))
    }

    // MARK: Reading

    func object(
        _ name: String, in store: any ObjectStore
    ) throws(DatabaseError) -> StoredObject {
        try retryingDamage { () throws(DatabaseError) in
            try StoredObject(name, encryption) { (part) throws(DatabaseError) in
                try store.get(name, part)
            }
        }
    }

    /// Reads the description and size of a change object, without its changes. `store` holds the object: the backup
    /// destination, or the local spool if it is not uploaded yet.
    public func changeSet(
        _ name: String, in store: any ObjectStore
    ) throws(DatabaseError) -> (set: ChangeSet, bytes: UInt64) {
        let object = try object(name, in: store)
        return (try object.describe(as: ChangeSet.self), object.bytes)
    }

    static func page(_ object: StoredObject) throws(DatabaseError) -> StoredPage {
        let header = try object.describe(as: PageHeader.self)
        return StoredPage(name: object.id.name, bytes: object.bytes, header: header)
    }

    func reading<Result>(
        _ name: String, _ body: (StoredObject) throws(DatabaseError) -> Result
    ) throws(DatabaseError) -> Result {
        try recordingDamage(name) { () throws(DatabaseError) in
            try body(try object(name, in: store))
        }
    }

    /// Runs `body`, which reads the object `name`. If it throws because of damage, records the object as damaged, so
    /// that the next restore plan avoids it, and rethrows.
    func recordingDamage<Result>(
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
