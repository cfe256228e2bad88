import KVBase
import NodeCore
import ShardCore
import SystemdSupport
import Threads

/// The readers of the shards that are being restored by groups led here. Owned by the loop.
final class ArchiveReads {
    /// The most readers at a time, since each merges objects in memory.
    private static let readersMax = 4
    /// The limit for the bytes of records that `pull` reads at once. It bounds memory, because a reader holds three
    /// such chunks at a time.
    private static let chunkBytesMax = 2 << 20
    /// How long a reader may go without a request before it is freed, since its shard is then paused, gone, or led
    /// elsewhere.
    private static let idleTime = Nanoseconds.seconds(5)

    private final class Reader {
        struct Work {
            var group: GroupID
            var shard: ShardID
            var epoch: Epoch
            var source: ArchivedShard
            /// Receives the next chunk. Only the latest call of `ask` gets one.
            var receive: (ArchivedShard.Chunk) -> Void = { _ in }
            var asked = Instant.origin
            var retries = BackupReadRetries()

            func isFor(_ owned: OwnedShard, of group: GroupID) -> Bool {
                self.group == group && shard == owned.shard.id && epoch == owned.shard.epoch
            }
        }

        let thread: WorkerThread
        var work: Work?
        var isBusy = false
        /// The pull that the reader is serving.
        var task: TransferTask?

        init(_ thread: WorkerThread) { self.thread = thread }
    }

    private let context: NodeContext
    private let replicas: any ReplicaLookup
    private var readers: [Reader] = []
    let sources: ArchiveSources

    init(_ context: NodeContext, replicas: any ReplicaLookup) {
        (self.context, self.replicas) = (context, replicas)
        sources = ArchiveSources(context)
    }

    /// Records the backup from which to restore `shard` (`NodeCommand.Action.readFrom`). Returns the error that
    /// currently keeps the shard from being restored, or nil if there is none. `damage` describes an invalid record
    /// that the caller has found in what was read.
    func order(_ shard: ShardID, from source: RestoreSource, damage: String?) -> DatabaseError? {
        func failure(_ code: ErrorCode, _ cause: String) -> DatabaseError {
            DatabaseError(
                code, "node \(context.settings.name) cannot restore the records: \(cause)")
        }
        do throws(DatabaseError) {
            try sources.order(shard, from: source)
        } catch {
            return failure(.unavailable, error.message)
        }
        if let damage { return failure(.storageFailed, damage) }
        guard let retries = retries(of: shard), !retries.problem.isEmpty else { return nil }
        return failure(retries.isPermanent ? .storageFailed : .unavailable, retries.problem)
    }

    private func retries(of shard: ShardID) -> BackupReadRetries? {
        readers.first { $0.work?.shard == shard }?.work?.retries
    }

    /// Returns why the shard's records cannot be read from the backup, or an empty string if no problem is known.
    func problem(of shard: ShardID) -> String {
        retries(of: shard)?.problem ?? ""
    }

    /// Starts reading the shard's next chunk of records from the backup, and passes it to `receive`. It serves quorum
    /// tables. Repeat the call until the chunk arrives, because all readers may be busy.
    func ask(
        _ records: ArchivedRecords, for owned: OwnedShard, of group: GroupID, from cursor: Bytes,
        bytesMax: UInt32, then receive: @escaping (ArchivedShard.Chunk) -> Void
    ) {
        let now = context.now
        guard let reader = reader(for: owned, of: group, records), let work = reader.work else {
            return
        }
        reader.work?.receive = receive
        reader.work?.asked = now
        guard !reader.isBusy, now >= work.retries.notBefore else { return }
        reader.isBusy = true
        let source = work.source
        let bytesMax = Int(bytesMax)
        context.jobs.run(on: reader.thread) {
            source.read(from: cursor, bytesMax: bytesMax)
        } then: { [unowned self] in
            reader.isBusy = false
            guard reader.work?.source === source, let result = source.take() else { return }
            switch result {
            case .success(let chunk):
                if chunk.to != nil {
                    reader.thread.submit { source.readAhead(bytesMax: bytesMax) }
                }
                pass(chunk, reader)
            case .failure(let error): wait(for: error, reader)
            }
        }
    }

    /// Starts reading the shard's next records from the backup, and calls `completion` with them, or with nil if that
    /// fails. Returns a task with which to cancel the read. Returns nil, without a callback, if no reader is free or
    /// the last failure is too recent.
    func pull(
        _ records: ArchivedRecords, for owned: OwnedShard, of group: GroupID, from cursor: Bytes,
        bytesMax: Int, then completion: @escaping (ShardBlocks?) -> Void
    ) -> TransferTask? {
        guard let reader = reader(for: owned, of: group, records), let work = reader.work else {
            return nil
        }
        reader.work?.asked = context.now
        guard !reader.isBusy, context.now >= work.retries.notBefore else { return nil }
        let (task, source, bytesMax) = (
            TransferTask(), work.source, min(bytesMax, Self.chunkBytesMax)
        )
        (reader.isBusy, reader.task) = (true, task)
        context.jobs.fetch(on: reader.thread) { () -> Result<ShardBlocks, DatabaseError>? in
            source.read(from: cursor, bytesMax: bytesMax)
            return source.take()?.map { ShardBlocks($0) }
        } then: { [unowned self] (result: Result<ShardBlocks, DatabaseError>?) in
            (reader.isBusy, reader.task) = (false, nil)
            guard !task.isCancelled else { return }
            reader.work?.asked = context.now
            if case .failure(let error) = result { wait(for: error, reader) }
            guard case .success(let pulled) = result else { return completion(nil) }
            reader.work?.retries = BackupReadRetries()
            if pulled.summary.end == .end {
                reader.work = nil
                reader.thread.submit { source.close() }
            } else {
                reader.thread.submit { source.readAhead(bytesMax: bytesMax) }
            }
            completion(pulled)
        }
        return task
    }

    private func reader(
        for owned: OwnedShard, of group: GroupID, _ records: ArchivedRecords
    ) -> Reader? {
        if let known = readers.first(where: { $0.work?.isFor(owned, of: group) == true }) {
            return known
        }
        guard let listing = sources.listing(for: owned.shard.id, of: records.cluster) else {
            return nil
        }
        if !readers.contains(where: { $0.work == nil && !$0.isBusy }),
            readers.count < Self.readersMax,
            let thread = try? WorkerThread(name: "restore-\(readers.count + 1)")
        {
            readers.append(Reader(thread))
        }
        guard let free = readers.first(where: { $0.work == nil && !$0.isBusy }) else { return nil }
        let isForeign = records.cluster != context.cluster.identity.cluster
        let isRaftGroup = replicas.replica(of: group)?.isRaftGroup ?? true
        let whole = owned.shard.range
        free.work = Reader.Work(
            group: group, shard: owned.shard.id, epoch: owned.shard.epoch,
            source: ArchivedShard(
                owned, keys: records.keys, isRaftGroup: isRaftGroup,
                omitsClaims: isRaftGroup && isForeign
            ) {
                (range, poll) throws(DatabaseError) in
                guard isRaftGroup else {
                    return try listing.openCopies(records, whole, from: range.start)
                }
                return try listing.open(records, range, of: whole, poll: poll)
            })
        return free
    }

    private func pass(_ chunk: ArchivedShard.Chunk, _ reader: Reader) {
        guard let work = reader.work else { return }
        reader.work?.retries = BackupReadRetries()
        // If the last one cannot be logged it is read again.
        if chunk.to == nil { reader.work = nil }
        work.receive(chunk)
    }

    private func wait(for error: DatabaseError, _ reader: Reader) {
        guard var work = reader.work else { return }
        let isNew = work.retries.problem != error.message
        work.retries.fail(error, now: context.now)
        if isNew {
            context.log.warning(
                "a shard restore is delayed: cannot read from the backup yet",
                [
                    LogField("shard", work.shard), LogField("group", work.group),
                    LogField("reason", error.message),
                ])
            context.reportSoon()
        }
        reader.work = work
    }

    /// Frees idle readers for other shards. Call every second.
    func releaseIdleReaders() {
        let now = context.now
        for reader in readers {
            guard let work = reader.work, now - work.asked >= Self.idleTime,
                reader.task?.isCancelled ?? true
            else { continue }
            work.source.giveUp()
            reader.thread.submit { [source = work.source] in source.close() }
            reader.work = nil
        }
        for listing in sources.expire(isReading: readers.contains { $0.work != nil || $0.isBusy }) {
            readers.first?.thread.submit { listing.forget() }
        }
    }

    /// Cancels all reads, and ends the reader threads. Call it after the loop has ended and the requests to the backups
    /// were aborted.
    func close() {
        sources.close()
        for reader in readers { reader.work?.source.giveUp() }
        for reader in readers { reader.thread.close() }
    }
}
