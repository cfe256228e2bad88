// Who takes up the cluster's time: what routers and nodes count, added up.

import AdminAPI

/// What all routers and nodes have counted, put together.
public struct WhoReport {
    public struct Line {
        public var name: [String]
        /// Of the time that all of a kind worked for requests, in percent.
        public var routers = 0.0
        public var nodes = 0.0
        /// Per second, as routers count.
        public var operations = 0.0
        public var records = 0.0
        public var receivedBytes = 0.0
        public var sentBytes = 0.0
        /// Of a client: those that it uses most at any router.
        public var tables: Set<String> = []
    }

    /// The line of tables that were dropped before a router had noted their names.
    static let dropped = "(dropped tables)"

    public let limit: Int
    /// That the figures cover.
    public let seconds: Double
    /// Per second, of all tables.
    public private(set) var operations = 0.0
    /// Nil when no router tells it.
    public let answers: ResponseReport?
    public private(set) var tables: [Line] = []
    public private(set) var clients: [Line] = []

    /// `tableNames`: by id, for nodes know no others. Routers know those of tables that were dropped lately.
    public init(
        routers: [DaemonPage], nodes: [DaemonPage], tableNames: [Int: String], limit: Int
    ) {
        self.limit = limit
        answers = ResponseReport(routers)
        let (routers, nodes) = (routers.map(\.page), nodes.map(\.page))
        seconds = routers.map { Self.seconds($0) }.max() ?? 0
        var known = tableNames
        for line in routers.flatMap({ $0["tables"].elements }) {
            guard let id = line["id"].int, line["table"].text != "table \(id)" else { continue }
            known[id] = known[id] ?? line["table"].text
        }
        let names = known
        func name(of id: Int) -> String { names[id] ?? Self.dropped }
        var tables: [[String]: Line] = [:]
        var clients: [[String]: Line] = [:]
        let routersEffort = Self.effort(routers)
        for page in routers {
            let share = Self.share(of: page, in: routersEffort)
            for line in page["tables"].elements + [page["other_tables"]] {
                operations += (line["operations"].number ?? 0) / Self.seconds(page)
            }
            for line in page["tables"].elements {
                let table = [line["id"].int.map(name(of:)) ?? line["table"].text]
                Self.add(line, page, to: &tables[table, default: Line(name: table)], share)
            }
            for line in page["clients"].elements {
                let name = ["name", "user", "address"].map { line[$0].text }
                Self.add(line, page, to: &clients[name, default: Line(name: name)], share)
            }
        }
        let nodesEffort = Self.effort(nodes)
        for page in nodes {
            let share = Self.share(of: page, in: nodesEffort)
            for line in page["tables"].elements {
                let table = [name(of: line["table"].int ?? 0)]
                tables[table, default: Line(name: table)].nodes +=
                    (line["effort"].number ?? 0) * share
            }
        }
        self.tables = Self.sorted(tables)
        self.clients = Self.sorted(clients)
    }

    private static func seconds(_ page: JSONValue) -> Double {
        max((page["span_ms"].number ?? 0) / 1_000, 0.001)
    }

    /// Of all of them, in a second. For how long each was busy does not count: a node is so for the groups that it follows
    /// too, and knows the tables of those only that it leads.
    private static func effort(_ pages: [JSONValue]) -> Double {
        pages.reduce(0) { sum, page in
            let lines = page["tables"].elements + [page["other_tables"]]
            return sum + lines.reduce(0) { $0 + ($1["effort"].number ?? 0) } / seconds(page)
        }
    }

    /// How many percent of the effort of `all` one unit is there.
    private static func share(of page: JSONValue, in all: Double) -> Double {
        all > 0 ? 100 / seconds(page) / all : 0
    }

    private static func add(
        _ counted: JSONValue, _ page: JSONValue, to line: inout Line, _ share: Double
    ) {
        let seconds = seconds(page)
        line.routers += (counted["effort"].number ?? 0) * share
        line.operations += (counted["operations"].number ?? 0) / seconds
        line.records += (counted["records"].number ?? 0) / seconds
        line.receivedBytes += (counted["received_bytes"].number ?? 0) / seconds
        line.sentBytes += (counted["sent_bytes"].number ?? 0) / seconds
        line.tables.formUnion(counted["tables"].elements.map(\.text))
    }

    private static func sorted(_ lines: [[String]: Line]) -> [Line] {
        lines.values.sorted { left, right in
            let (one, other) = (left.routers + left.nodes, right.routers + right.nodes)
            return one == other
                ? left.name.lexicographicallyPrecedes(right.name) : one > other
        }
    }

    public var view: WhoView {
        WhoView(
            seconds: seconds, operations: operations, answers: Nullable(answers?.view),
            tables: tables.prefix(limit).map {
                WhoView.Table(
                    name: $0.name[0], routersPercent: $0.routers, nodesPercent: $0.nodes,
                    operations: $0.operations, records: $0.records, receivedBytes: $0.receivedBytes,
                    sentBytes: $0.sentBytes)
            },
            clients: clients.prefix(limit).map {
                WhoView.Client(
                    name: $0.name[0], user: $0.name[1], address: $0.name[2],
                    tables: $0.tables.sorted(), routersPercent: $0.routers,
                    operations: $0.operations, records: $0.records, receivedBytes: $0.receivedBytes,
                    sentBytes: $0.sentBytes)
            })
    }
}
