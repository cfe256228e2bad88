import DataBackup
import EventLoop
import KVBase
import ShardCore

/// Tracks which backup each restored shard is read from. Confined to the event loop's thread.
final class ArchiveSources {
    /// How long a controller's order to read a shard from a backup is kept unless it is repeated. Orders expire because
    /// they hold secrets.
    private static let orderLifetime = Nanoseconds.seconds(60)

    private let context: NodeContext
    private var orders: [ShardID: (source: RestoreSource, at: Instant)] = [:]
    /// The open backups, by their source without credentials. `foreign` is nil for this cluster's own backup.
    private var opened: [RestoreSource: (listing: ArchiveListing, foreign: SourceBackup?)] = [:]
    private var probeJobs: BackgroundJobs?
    private var probed: [SourceBackup] = []

    init(_ context: NodeContext) {
        self.context = context
    }

    func order(_ shard: ShardID, from source: RestoreSource) throws(DatabaseError) {
        _ = try open(source)
        orders[shard] = (source, context.now)
        opened[source.identity]?.foreign?.renew(source.secrets.credentials)
    }

    /// The listing of the backup from which the shard is restored, or nil if that is not known yet or cannot be opened.
    func listing(for shard: ShardID, of cluster: UInt64) -> ArchiveListing? {
        if let order = orders[shard] { return try? open(order.source) }
        guard cluster == context.cluster.identity.cluster else { return nil }
        return try? open(RestoreSource(cluster: cluster))
    }

    private func open(_ source: RestoreSource) throws(DatabaseError) -> ArchiveListing {
        if let known = opened[source.identity] { return known.listing }
        let archive: DataArchive
        var foreign: SourceBackup?
        if source.cluster == context.cluster.identity.cluster, let own = context.settings.dataBackup
        {
            archive = own.archive(of: source.cluster)
        } else {
            let other = try SourceBackup(source, own: context.settings.dataBackup)
            (archive, foreign) = (other.backup.archive(of: source.cluster), other)
        }
        let listing = ArchiveListing(
            archive, skipsGaps: source.skipsGaps, isAssessed: foreign != nil)
        opened[source.identity] = (listing, foreign)
        return listing
    }

    func probe(
        _ source: RestoreSource, _ object: String,
        then completion: @escaping (DatabaseError?) -> Void
    ) {
        let backup: SourceBackup
        do throws(DatabaseError) {
            backup = try SourceBackup(source, own: context.settings.dataBackup)
        } catch {
            return completion(error)
        }
        probed.append(backup)
        probeJobs = probeJobs ?? BackgroundJobs(context.loop)
        probeJobs?.run("restore-probe") { () throws(DatabaseError) in
            try backup.probe(object, of: source.cluster)
        } _: { [unowned self] result in
            probed.removeAll { $0 === backup }
            if case .failure(let error) = result { completion(error) } else { completion(nil) }
        }
    }

    /// Drops the expired orders. Unless `isReading`, also removes and returns the backup listings that are no longer
    /// needed, for the caller to free on another thread.
    func expire(isReading: Bool) -> [ArchiveListing] {
        let now = context.now
        orders = orders.filter { now - $0.value.at < Self.orderLifetime }
        guard !isReading else { return [] }
        // Listing another cluster's backup is expensive, so it is kept between its shards.
        let ordered = Set(
            orders.values.filter { now - $0.at < NodeCommand.holdTime }.map(\.source.identity))
        let unused = opened.filter { $0.value.foreign == nil || !ordered.contains($0.key) }
        for source in unused.keys { opened[source] = nil }
        return unused.values.map(\.listing)
    }

    func close() {
        for backup in probed + opened.values.compactMap(\.foreign) { backup.abort() }
        probeJobs?.close()
    }
}

extension RestoreSource {
    /// The source without its credentials, which can change during a restore.
    fileprivate var identity: RestoreSource {
        var source = self
        source.secrets.credentials = Credentials()
        return source
    }
}
