import BackupCore
import KVBase
import NodeCore
import ReplicationCore
import ShardCore
import Synchronization

/// A group whose pages this node uploads.
struct PageDemand: Sendable {
    var group: GroupID
    /// The group's shards. Pages are made only of the owned ones.
    var shards: SortedRecords<ShardID, OwnedShard>
    /// The log index up to which the backup has lost the group's changes (`UploadReport.gap`), so that older pages
    /// cannot be rolled forward.
    var gap: LogIndex
    /// False while the replica has no records to read. Its shards then stay due, but get no turn.
    var isReadable = true

    fileprivate var owned: some Sequence<OwnedShard> {
        shards.elements.lazy.filter { $0.phase == .owned }
    }
}

/// A key range of a shard that needs a new page in the base backup.
struct DuePage: Sendable {
    var group: GroupID
    var owned: OwnedShard
    var range: KeyRange
}

/// Tracks which key ranges need a new page in the base backup. Both the thread that uploads changes and the thread that
/// uploads pages update it.
final class PageLedger: Sendable {
    /// Identifies a shard that has key ranges for which no backup page is known.
    private struct UnknownShard: Hashable {
        var group: GroupID
        var shard: ShardID
        var epoch: Epoch

        init(_ owned: OwnedShard, of group: GroupID) {
            (self.group, shard, epoch) = (group, owned.shard.id, owned.shard.epoch)
        }
    }

    private struct State {
        var books: [GroupID: PageIndex] = [:]
        /// The shards without known backup pages, each with whether the backup has been searched for its pages. The
        /// search is put off until the second check, because a new table needs no page, which is known once its log is
        /// uploaded.
        var strangers: [UnknownShard: Bool] = [:]
        var gaps: [GroupID: LogIndex] = [:]
        /// The shard that was last chosen for a page, so that shards are chosen round-robin.
        var last: (GroupID, ShardID) = (.none, .none)
        let changedBytesMin: UInt64
    }

    private let state: Mutex<State>

    init(changedBytesMin: UInt64 = PageIndex.changedBytesMin) {
        state = Mutex(State(changedBytesMin: changedBytesMin))
    }

    /// Updates the group's `PageIndex` with the shard events and the changed bytes of a run of log entries that was
    /// uploaded.
    func record(_ run: GroupRun, _ changes: ChangeList) {
        state.withLock { state in
            // Out of the dictionary, so that it is changed in place.
            var book = state.books.removeValue(forKey: run.group) ?? PageIndex()
            for event in run.events {
                switch event.kind {
                // The log has all of its records.
                case .created: book.create(event.range, of: event.table)
                // The keys may come back, with pages of the group that had them meanwhile.
                case .fenced, .dropped: book.forget(event.range, of: event.table)
                case .activated, .placed, .adopted, .flushed: break
                }
            }
            func count(_ change: ChangeList.Change) {
                book.count(
                    change.key, of: change.table,
                    bytes: UInt64(change.key.count + (change.record?.count ?? 0)))
            }
            changes.forEach(count)
            state.books[run.group] = book
        }
    }

    func add(_ page: StoredPage) {
        state.withLock { $0.books[page.header.group, default: PageIndex()].add(page) }
    }

    /// Marks the key range as needing new backup pages, because change objects that follow its existing pages are
    /// missing.
    func renew(_ range: KeyRange, of table: TableID, in group: GroupID) {
        state.withLock { $0.books[group, default: PageIndex()].renew(range, of: table) }
    }

    /// Returns the next range to copy, taking shards in turn, and how many shards of each group need a page. `list`
    /// returns the backup's pages of the given tables, and may block.
    func next(
        _ demands: [PageDemand],
        list: (Set<TableID>) throws(DatabaseError) -> [StoredPage]
    ) throws(DatabaseError) -> (page: DuePage?, due: [GroupID: UInt32]) {
        let unknown = state.withLock { Self.meet(demands, &$0) }
        if !unknown.isEmpty {
            do throws(DatabaseError) {
                let pages = try list(Set(unknown.map(\.owned.shard.table)))
                state.withLock { Self.learn(pages, of: unknown, &$0) }
            } catch {
                state.withLock { state in
                    for one in unknown {
                        state.strangers[UnknownShard(one.owned, of: one.group)] = false
                    }
                }
                throw error
            }
        }
        return state.withLock { Self.choose(demands, &$0) }
    }

    /// Forgets the groups that are no longer assigned here, and returns the shards whose pages must be looked up.
    private static func meet(_ demands: [PageDemand], _ state: inout State) -> [DuePage] {
        let groups = Set(demands.map(\.group))
        state.books = state.books.filter { groups.contains($0.key) }
        state.gaps = state.gaps.filter { groups.contains($0.key) }
        var strangers: [UnknownShard: Bool] = [:]
        var unknown: [DuePage] = []
        for demand in demands {
            let isTorn = demand.gap > state.gaps[demand.group] ?? .none
            if isTorn { state.gaps[demand.group] = demand.gap }
            for owned in demand.owned {
                let (table, range) = (owned.shard.table, owned.shard.range)
                if isTorn { state.books[demand.group]?.forget(range, of: table) }
                let holes = state.books[demand.group]?.holes(in: range, of: table) ?? [range]
                guard !holes.isEmpty else { continue }
                let stranger = UnknownShard(owned, of: demand.group)
                let wasAsked = isTorn ? false : state.strangers[stranger]
                strangers[stranger] = wasAsked != nil
                if wasAsked == false {
                    unknown.append(DuePage(group: demand.group, owned: owned, range: range))
                }
            }
        }
        state.strangers = strangers
        return unknown
    }

    private static func learn(
        _ pages: [StoredPage], of unknown: [DuePage], _ state: inout State
    ) {
        let newest = pages.sorted { $0.header.floor > $1.header.floor }
        let tables = Dictionary(grouping: newest, by: \.header.table)
        for one in unknown {
            let gap = state.gaps[one.group] ?? .none
            for page in tables[one.owned.shard.table] ?? []
            // Whether another group's page was taken behind the gap cannot be told.
            where gap == .none
                || page.header.group == one.group && page.header.position.index >= gap
            {
                state.books[one.group, default: PageIndex()]
                    .adopt(page, in: one.range)
            }
        }
    }

    private static func choose(
        _ demands: [PageDemand], _ state: inout State
    ) -> (page: DuePage?, due: [GroupID: UInt32]) {
        var counts: [GroupID: UInt32] = [:]
        var first: DuePage?
        var next: DuePage?
        for demand in demands.sorted(by: { $0.group < $1.group }) {
            counts[demand.group] = 0
            let book = state.books[demand.group] ?? PageIndex()
            for owned in demand.owned {
                let due = book.due(
                    in: owned.shard.range, of: owned.shard.table,
                    changedBytesMin: state.changedBytesMin)
                guard let range = due else { continue }
                counts[demand.group, default: 0] += 1
                guard demand.isReadable,
                    state.strangers[UnknownShard(owned, of: demand.group)] != false
                else { continue }
                let page = DuePage(group: demand.group, owned: owned, range: range)
                first = first ?? page
                if next == nil, (demand.group, owned.shard.id) > state.last { next = page }
            }
        }
        let page = next ?? first
        if let page { state.last = (page.group, page.owned.shard.id) }
        return (page, counts)
    }
}
