import AdminAPI

/// The load of each table, client and command, summed over all routers and nodes, for `kvctl load who`.
public struct WhoReport {
    public struct Line {
        public var name: [String]
        /// This entry's share of the time that all routers spent on requests, in percent. `nodes` is the same for all
        /// nodes.
        public var routers = 0.0
        public var nodes = 0.0
        /// Operations per second, as counted by the routers. The next three properties are also rates per second.
        public var operations = 0.0
        public var records = 0.0
        public var receivedBytes = 0.0
        public var sentBytes = 0.0
        /// For a client, the tables that it uses most at any router.
        public var tables: Set<String> = []
    }

    /// The name shown for tables that were dropped before any router had recorded their names.
    static let dropped = "(dropped tables)"

    public let limit: Int
    /// The length of the period that the report covers.
    public let seconds: Double
    /// The operations per second on all tables.
    public private(set) var operations = 0.0
    /// The error and latency statistics of client commands; nil if no router reports them.
    public let responses: ResponseReport?
    public private(set) var tables: [Line] = []
    public private(set) var clients: [Line] = []
    /// The commands, in descending order of CPU time.
    public private(set) var commands: [WhoView.Command] = []
    private let keys: KeyLists

    public var largestKeys: [WhoView.Key] { keys.largest }
    public var growingKeys: [WhoView.Key] { keys.growing }

    /// Sums the daemons' `/debug/who` pages. `tables` is the controller's list of all tables, and `limit` the most
    /// entries per list in `view`.
    public init(routers: [DaemonPage], nodes: [DaemonPage], tables: [TableView], limit: Int) {
        var names: [Int: String] = [:]
        for table in tables { names[Int(table.id)] = table.name }
        self.init(routers: routers, nodes: nodes, tableNames: names, sizes: tables, limit: limit)
    }

    /// Sums the daemons' `/debug/who` pages. `tableNames` maps IDs to names, because nodes report only IDs. The
    /// routers' pages add the names of recently dropped tables. `sizes` lets tables appear among the largest keys.
    init(
        routers: [DaemonPage], nodes: [DaemonPage], tableNames: [Int: String],
        sizes: [TableView] = [], limit: Int
    ) {
        self.limit = limit
        responses = ResponseReport(routers)
        let (routers, nodes) = (routers.map(\.page), nodes.map(\.page))
        keys = KeyLists(nodes: nodes, tables: sizes, limit: limit)
        seconds = routers.map(\.spanSeconds).max() ?? 0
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
        let price = NodeTimeShares.price(of: nodes)
        let clientShares = NodeTimeShares(of: routers, price: price)
        for page in routers {
            let share = Self.share(of: page, in: routersEffort)
            for line in page.tableLines {
                operations += (line["operations"].number ?? 0) / page.spanSeconds
            }
            for line in page["tables"].elements {
                let table = [line["id"].int.map(name(of:)) ?? line["table"].text]
                Self.add(line, page, to: &tables[table, default: Line(name: table)], share)
            }
            for line in page["clients"].elements {
                let name = ["name", "user", "address"].map { line[$0].text }
                Self.add(line, page, to: &clients[name, default: Line(name: name)], share)
                clients[name]?.nodes += clientShares.percent(of: line, on: page)
            }
        }
        let shares = NodeTimeShares(of: nodes, price: price)
        for page in nodes {
            for line in page["tables"].elements {
                let table = [name(of: line["table"].int ?? 0)]
                tables[table, default: Line(name: table)].nodes += shares.percent(
                    of: line, on: page)
            }
        }
        self.tables = Self.sorted(tables)
        self.clients = Self.sorted(clients)
        commands = Self.commands(of: nodes, shares)
    }

    private static func commands(of nodes: [JSONValue], _ shares: NodeTimeShares) -> [WhoView
        .Command]
    {
        var commands: [String: WhoView.Command] = [:]
        for page in nodes {
            for line in page["commands"].elements {
                let name = line["name"].text
                var command = commands[name] ?? WhoView.Command(name: name)
                command.nodesPercent += shares.percent(ofTime: line["cpu_ns"].number ?? 0, on: page)
                command.calls += (line["calls"].number ?? 0) / page.spanSeconds
                command.errors += (line["errors"].number ?? 0) / page.spanSeconds
                command.aborts += (line["aborts"].number ?? 0) / page.spanSeconds
                command.p99Ms = max(command.p99Ms, (line["p99_us"].number ?? 0) / 1_000)
                commands[name] = command
            }
        }
        return commands.values.sorted { ($1.nodesPercent, $0.name) < ($0.nodesPercent, $1.name) }
    }

    /// Returns the estimated work (`effort`) per second, summed over the routers' `/debug/who` pages.
    private static func effort(_ pages: [JSONValue]) -> Double {
        pages.reduce(0) { sum, page in
            sum + page.tableLines.reduce(0) { $0 + ($1["effort"].number ?? 0) } / page.spanSeconds
        }
    }

    /// Returns the factor that converts an `effort` value on a router's `/debug/who` page to a percentage of `all`, the
    /// total effort per second of all routers.
    private static func share(of page: JSONValue, in all: Double) -> Double {
        all > 0 ? 100 / page.spanSeconds / all : 0
    }

    private static func add(
        _ counted: JSONValue, _ page: JSONValue, to line: inout Line, _ share: Double
    ) {
        let seconds = page.spanSeconds
        line.routers += (counted["effort"].number ?? 0) * share
        line.operations += (counted["operations"].number ?? 0) / seconds
        line.records += (counted["records"].number ?? 0) / seconds
        line.receivedBytes += (counted["received_bytes"].number ?? 0) / seconds
        line.sentBytes += (counted["sent_bytes"].number ?? 0) / seconds
        line.tables.formUnion(counted["tables"].elements.map(\.text))
    }

    private static func sorted(_ lines: [[String]: Line]) -> [Line] {
        lines.values.sorted { left, right in
            // Nodes come first, since an expensive script costs its router next to nothing.
            let (one, other) = ((left.nodes, left.routers), (right.nodes, right.routers))
            return one == other
                ? left.name.lexicographicallyPrecedes(right.name) : one > other
        }
    }

    public var view: WhoView {
        WhoView(
            seconds: seconds, operations: operations, responses: Nullable(responses?.view),
            tables: tables.prefix(limit).map {
                WhoView.Table(
                    name: $0.name[0], routersPercent: $0.routers, nodesPercent: $0.nodes,
                    operations: $0.operations, records: $0.records, receivedBytes: $0.receivedBytes,
                    sentBytes: $0.sentBytes)
            },
            clients: clients.prefix(limit).map {
                WhoView.Client(
                    name: $0.name[0], user: $0.name[1], address: $0.name[2],
                    tables: $0.tables.sorted(), routersPercent: $0.routers, nodesPercent: $0.nodes,
                    operations: $0.operations, records: $0.records, receivedBytes: $0.receivedBytes,
                    sentBytes: $0.sentBytes)
            }, commands: Array(commands.prefix(limit)), largestKeys: largestKeys,
            growingKeys: growingKeys)
    }
}
