// Filters, orders and pages the lists of tables and shards.

import AdminAPI
import ControllerCore
import KVBase
import ShardCore

extension ClusterViews {
    public func list(_ request: API.ListTables) throws(DatabaseError) -> TablesView {
        let page = try ListPage(offset: request.offset, limit: request.limit)
        var rows = tables(named: request.name)
        if let text = request.search?.lowercased(), !text.isEmpty {
            let part = Bytes(text.utf8)
            rows.removeAll {
                Bytes($0.name.lowercased().utf8)[...].firstIndex(ofBytes: part) == nil
            }
        }
        switch request.sort {
        case nil: break
        case "name": rows.sort { $0.name < $1.name }
        case "bytes": rows = rows.largestFirst { $0.bytes }
        case "requests": rows = rows.largestFirst { $0.reads + $0.writes }
        case "shards": rows = rows.largestFirst { UInt64($0.shards.count) }
        default:
            throw DatabaseError(
                .invalidRequest, "the argument sort must be name, bytes, requests or shards")
        }
        return TablesView(tables: Array(page.slice(rows)), total: rows.count)
    }

    public func list(_ request: API.ListShards, of table: Table?) throws(DatabaseError)
        -> ShardsView
    {
        let page = try ListPage(offset: request.offset, limit: request.limit)
        var rows = orderedShards(of: table)
        switch request.sort {
        case nil, "key": break
        case "bytes":
            rows = rows.largestFirst { controller.records.shards.reports[$0.id]?.bytes ?? 0 }
        case "requests":
            rows = rows.largestFirst { load(of: $0)?.operations ?? 0 }
        default:
            throw DatabaseError(.invalidRequest, "the argument sort must be key, bytes or requests")
        }
        return ShardsView(shards: views(of: page.slice(rows)), total: rows.count)
    }

    /// Returns the groups that have a replica on `node` and a shard of `table`. A nil argument does not filter.
    public func groups(on node: String?, of table: Table?) throws(DatabaseError) -> [GroupView] {
        var rows = groups()
        if let node {
            _ = try controller.records.find(node: node)
            rows.removeAll { !$0.replicas.contains { $0.node == node } }
        }
        if let table {
            let ids = Set(
                controller.records.shards.elements.lazy.filter { $0.table == table.id }.map(\.group)
            )
            rows.removeAll { !ids.contains(GroupID($0.id)) }
        }
        return rows
    }
}

private struct ListPage {
    private let offset: Int
    private let limit: Int

    init(offset: Int?, limit: Int?) throws(DatabaseError) {
        self.offset = offset ?? 0
        self.limit = limit ?? .max
        guard self.offset >= 0, self.limit >= 0 else {
            throw DatabaseError(
                .invalidRequest, "the arguments offset and limit must not be negative")
        }
    }

    func slice<Row>(_ rows: [Row]) -> ArraySlice<Row> {
        rows.dropFirst(min(offset, rows.count)).prefix(min(limit, rows.count))
    }
}

extension Array {
    /// Sorts by descending value. Ties keep their order, so that pages do not overlap.
    fileprivate func largestFirst(by value: (Element) -> UInt64) -> [Element] {
        let values = map(value)
        return indices.sorted { (values[$1], $0) < (values[$0], $1) }.map { self[$0] }
    }
}
