import ControllerCore
import EventLoop
import KVBase
import MetadataCore
import MetadataStore

/// Keeps a decoded copy of the metadata's shard records on a standby, so that a takeover is fast even with a million
/// shards. Only the initial load runs off the event loop.
final class WarmShards {
    /// The most metadata events that are buffered during the initial load. Beyond that, the load restarts.
    private static let waitingMax = 10_000

    private let jobs: BackgroundJobs
    private var shards: StandbyShards?
    private var store: (any MetadataStore)?
    private var watch: WatchID?
    /// Increases each time a watch starts or ends, so that late events and load results of an earlier watch are
    /// dropped.
    private var generation: UInt64 = 0
    private var waiting: [MetadataEvent] = []

    init(_ loop: EventLoop) { jobs = BackgroundJobs(loop) }

    func close() { jobs.close() }

    /// Loads the shards from `state`, the current state of `store`, and watches the store for later changes. Does
    /// nothing if a watch is already running.
    func follow(_ store: any MetadataStore, _ state: RevisionedState) {
        guard watch == nil else { return }
        generation += 1
        let own = generation
        watch = try? store.watch(prefix: [], from: state.revision.next()) { [unowned self] result in
            guard own == generation else { return }
            switch result {
            case .success(let event): apply(event)
            case .failure: end()
            }
        }
        guard watch != nil else { return }
        self.store = store
        jobs.run("warm-shards") { () throws(DatabaseError) in
            var shards = StandbyShards(revision: state.revision)
            var failure: DatabaseError?
            state.scan(prefix: StandbyShards.prefix) { record in
                do throws(DatabaseError) { try shards.load(record) } catch { failure = error }
                return failure == nil
            }
            if let failure { throw failure }
            return shards
        } _: { [unowned self] result in
            guard own == generation else { return }
            guard case .success(let read) = result else { return end() }
            shards = read
            let missed = waiting
            waiting = []
            for event in missed { apply(event) }
        }
    }

    /// Returns the decoded shards, or nil unless they are exactly at `revision`.
    func shards(at revision: Revision) -> StandbyShards? {
        shards?.revision == revision ? shards : nil
    }

    /// Ends the watch and discards the shards. The next `follow` starts over.
    func end() {
        generation += 1
        if let watch { store?.cancel(watch) }
        (store, watch, shards, waiting) = (nil, nil, nil, [])
    }

    private func apply(_ event: MetadataEvent) {
        guard shards != nil else {
            waiting.append(event)
            if waiting.count > Self.waitingMax { end() }
            return
        }
        do throws(DatabaseError) {
            try shards?.apply(event)
        } catch {
            // A takeover decodes all records again, and reports the error.
            end()
        }
    }
}
