// What a Redis server's INFO says about its use, compared with what the cluster offers.

import Quantities

struct RedisUsage {
    /// Commands that operators, monitoring, replicas and this import use. Applications do not need them, so they are
    /// not reported as unsupported.
    private static let administrative: Set<Substring> = [
        "acl", "bgrewriteaof", "bgsave", "config", "debug", "failover", "lastsave", "latency",
        "memory", "module",
        "monitor", "psync", "replconf", "replicaof", "save", "shutdown", "slaveof", "slowlog",
        "sync", "xinfo|stream",
    ]

    /// The commands that the Redis server has run and the routers do not support, most frequent first. Nil if the
    /// server refuses INFO commandstats.
    let unsupportedCommands: [(name: String, calls: Int)]?
    /// The numbers of the databases that have keys, or nil if the server does not report them.
    let databases: [Int]?
    private(set) var notes: [String] = []

    /// Reads the usage statistics of `source`. `supported` holds the command names from the routers' COMMAND LIST.
    init(of source: RedisSource, supported: Set<String>) throws(Failure) {
        // The source might be a router of the target cluster, and --replace would then write to the source.
        guard try source.info("server")?["rangekeeper_version"] == nil else {
            throw Failure(
                .refused,
                "\(source.url.address) is a Rangekeeper router: use kvctl keys export and kvctl keys import"
            )
        }
        unsupportedCommands = try source.info("commandstats").map {
            Self.unsupported(in: $0, supported)
        }
        databases = try source.keyCounts()?.keys.sorted()
        if unsupportedCommands == nil {
            notes.append("the source refuses INFO commandstats: its commands were not checked")
        }
        if try source.info("cluster")?["cluster_enabled"] == "1" {
            notes.append("the source is one node of a Redis Cluster: import from each primary")
        }
        let memory = try source.info("memory") ?? [:]
        if let policy = memory["maxmemory_policy"], policy != "noeviction",
            memory["maxmemory"] != "0"
        {
            notes.append(
                "the source evicts keys (\(TextTable.plain(policy))); here, keys stay until they expire"
            )
        }
        if let count = memory["number_of_cached_scripts"].flatMap({ Int($0) }), count > 0 {
            notes.append(
                "\(Quantity.of(count, "cached script")) will not be copied: clients must handle NOSCRIPT"
            )
        }
        if let count = memory["number_of_functions"].flatMap({ Int($0) }), count > 0 {
            notes.append(
                "\(Quantity.of(count, "function")) will not be copied: functions are not supported")
        }
    }

    private static func unsupported(in statistics: [String: String], _ supported: Set<String>) -> [(
        name: String, calls: Int
    )] {
        let containers = Set(supported.filter { $0.contains("|") }.map { $0.prefix { $0 != "|" } })
        var found: [(name: String, calls: Int)] = []
        for (field, value) in statistics
        where field.hasPrefix("cmdstat_") && value.hasPrefix("calls=") {
            let name = field.dropFirst("cmdstat_".count).lowercased()
            let parent = name.prefix { $0 != "|" }
            // The routers may list a command without its subcommands.
            let isSupported =
                supported.contains(name)
                || (supported.contains(String(parent)) && !containers.contains(parent))
            guard !isSupported, administrative.isDisjoint(with: [parent, name[...]]),
                let calls = Int(value.dropFirst("calls=".count).prefix { $0 != "," }), calls > 0
            else { continue }
            found.append((name, calls))
        }
        return found.sorted { ($1.calls, $0.name) < ($0.calls, $1.name) }
    }
}
