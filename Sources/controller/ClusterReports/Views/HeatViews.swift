import AdminAPI
import ControllerCore
import KVBase
import LoadHistory
import ShardCore

/// The parameters of a requested heat map.
public struct HeatQuery: Sendable {
    /// The value of `by` that selects the count of slow requests, which does not come from the load history.
    public static let slow = "slow"

    public var by: String
    public var frame: HeatMap.Frame
    public var node: String?
    public var client: String?
    /// Caveats that are needed to read the map correctly.
    public var notes: [String] = []
    /// A caveat that names the routers that did not respond, or nil if all did.
    public var silence: String?

    public init(by: String, frame: HeatMap.Frame, node: String? = nil, client: String? = nil) {
        (self.by, self.frame, self.node, self.client) = (by, frame, node, client)
    }
}

extension ClusterViews {
    private static let marksMax = 200

    public func heat(_ map: HeatMap, _ question: HeatQuery) -> HeatView {
        var subject = question.frame.table.map { EventSubject.table($0) }
        var tables: [String]?
        switch question.frame.part {
        case .node(let node): subject = subject ?? .node(node, question.node ?? "")
        case .client: tables = map.tables.elements.map(\.name)
        case nil: break
        }
        let (marks, omitted) = marks(in: map, about: subject, among: tables)
        return HeatView(
            by: question.by, node: question.node, client: question.client,
            notes: question.notes + (question.silence.map { [$0] } ?? []),
            stepSeconds: UInt64(map.step) * 60,
            columns: map.columns.map {
                HeatView.Column(at: UInt64($0.start) * 60_000, seconds: $0.seconds)
            },
            rows: map.rows.map { row in
                let table = map.tables[row.table]
                let partitioning = table?.partitioning ?? .range
                return HeatView.Row(
                    table: Nullable(
                        row.table == .none ? nil : table?.name ?? "table \(row.table)"),
                    dropped: row.table != .none && controller.tables[row.table] == nil ? true : nil,
                    start: KeyText.bound(row.range.start, of: partitioning),
                    end: Nullable(row.range.end.map { KeyText.bound($0, of: partitioning) }),
                    amounts: row.amounts)
            }, marks: marks, omitted: omitted)
    }

    /// Returns the newest shard operations and leader changes to mark on the heat map, and the number of older ones
    /// left out.
    private func marks(
        in map: HeatMap, about subject: EventSubject?, among tables: [String]?
    ) -> (marks: [HeatView.Mark], omitted: Int) {
        guard let first = map.columns.first?.start, let last = map.columns.last?.start else {
            return ([], 0)
        }
        let (from, step) = (UInt64(first) * 60_000, UInt64(map.step) * 60_000)
        let time = from..<UInt64(last) * 60_000 + step
        // An operation may have begun at another time.
        let events = entries([], about: subject, steps: false, where: time.contains)
            .filter { entry in
                entry.decisions.allSatisfy {
                    $0.table.isEmpty || tables?.contains($0.table) != false
                }
            }
            .compactMap { entry in
                time.contains(entry.at) ? detailCommand(of: entry).map { (entry, $0) } : nil
            }
        let marks = events.suffix(Self.marksMax).map { entry, show in
            let entry = view(entry)
            let operation = entry.operation.map { OperationID($0) }
            return HeatView.Mark(
                at: entry.at, column: Int((entry.at - from) / step),
                row: Nullable(row(of: entry, in: map)), kind: entry.kind, text: entry.text,
                operation: entry.operation, show: show,
                undo: Nullable(operation.flatMap { controller.records.rollback(of: $0) }))
        }
        return (marks, events.count - marks.count)
    }

    /// Returns the kvctl command that shows more about the event, or nil if the event concerns no shard or leader
    /// change and so is not marked on the heat map.
    private func detailCommand(of entry: EventEntry) -> String? {
        guard entry.operation == .none else {
            let isAboutKeys =
                controller.records.storedOperation(entry.operation)?.record.work != nil
            return isAboutKeys || entry.shard != nil
                ? "kvctl cluster events op \(entry.operation)" : nil
        }
        guard let decision = entry.decisions.first else { return nil }
        return switch decision.kind {
        case .leaders: decision.groups.first.map { "kvctl cluster events group \($0)" }
        case .decision: entry.shard.map { "kvctl cluster why shard \($0)" }
        case .daemon, .finding, .relief, .alert: nil
        }
    }

    private func row(of entry: TimelineEntryView, in map: HeatMap) -> Int? {
        guard entry.kind != "leaders" else { return nil }
        let work = entry.operation.flatMap {
            controller.records.storedOperation(OperationID($0))?.record.work
        }
        let shard = controller.shards[
            work.map { $0.moving == .none ? $0.shard : $0.moving } ?? ShardID(entry.shard ?? 0)]
        guard let table = work?.table ?? shard?.table, let key = work?.cut ?? shard?.range.start
        else { return nil }
        return map.rows.firstIndex { $0.table == table && $0.range.contains(key) }
    }
}
