import FoundationEssentials
import KVBase
import ObjectStore
import OperatorClient
import Quantities
import SettingsCore

/// Creates and controls a cluster on this machine.
enum PlaygroundCommands {
    static let commands: [Command] = [
        Command(
            path: ["playground", "up"],
            summary: "start a local test cluster in --dir DIR",
            details: """
                Creates a cluster in a new directory, or restarts an existing one with its data.
                All daemons listen on 127.0.0.1. Without --detach, it stays in the foreground and
                shows the cluster's status until Ctrl-C stops it.
                """,
            flags: [
                .option("nodes", "N", "number of nodes, including spares; default: 4"),
                .option(
                    "spares", "N",
                    "number of spare nodes; default: 1, or 0 if the replicas need every node"),
                .option("routers", "N", "routers; default: 1"),
                .option("controllers", "N", "controllers: 1, 3 or 5; default: 1"),
                .option(
                    "metadata", "FORM",
                    "embedded (default) or etcd: a local etcd, which must be installed"),
                .option(
                    "backup-destination", "LOCATION",
                    "back data and metadata up to a directory or s3://..."),
                .option(
                    "backup-key", "FILE", "encrypt backups with this file from kvctl backup key"),
                .option(
                    "backup-to", "LOCATION", "back the metadata up to a directory or s3://..."),
                .option(
                    "data-backup-to", "LOCATION", "back the data up to a directory or s3://..."),
                .option("replicas", "N", "replicas of each group: 1, 3 or 5; default: 3"),
                .option("groups", "N", "replication groups; default: 2"),
                .option("disks", "N", "data directories of each node; default: 1"),
                .option("zones", "N", "zones that the nodes are spread over; default: none"),
                .option("port-base", "PORT", "first port, that of the first router; default: 7000"),
                .toggle("secure", "require authentication of daemons and clients"),
                .toggle("open", "disable mTLS between the daemons"),
                .toggle("with-prometheus", "run Prometheus beside the cluster, with alert rules"),
                .option("rules", "DIR", "Prometheus rules; default: those installed with kvctl"),
                .toggle("detach", "return as soon as writes are accepted"),
                .option("timeout", "TIME", "startup timeout; default: 60s"),
            ],
            examples: [
                "playground up --dir /tmp/rk",
                "playground up --dir /tmp/rk2 --port-base 7200 --nodes 6 --zones 3 --detach",
                "playground up --dir /tmp/rk3 --metadata etcd --controllers 3",
                "playground up --dir /tmp/rk --secure --detach",
                "playground up --dir /tmp/rk --with-prometheus",
                "playground up --dir /tmp/rk --backup-destination /tmp/rk-backup",
                "playground up --dir /tmp/rk --data-backup-to /tmp/rk-data",
            ],
            run: up),
        Command(
            path: ["playground", "down"], summary: "stop all daemons of a playground",
            flags: [
                .toggle("wipe", "remove its data, logs and files as well"),
                .yes,
            ],
            examples: [
                "playground down --dir /tmp/rk", "playground down --dir /tmp/rk --wipe --yes",
            ],
            run: down),
        Command(
            path: ["playground", "add"], summary: "add nodes to a running playground",
            details: "New nodes are empty; run kvctl cluster rebalance to move data to them.",
            flags: [
                .option("count", "N", "number of nodes to add; default: 1"),
                .toggle("spare", "add the nodes as spares"),
                .option("timeout", "TIME", "startup timeout per daemon; default: 60s"),
            ],
            examples: ["playground add --dir /tmp/rk", "playground add --count 2 --dir /tmp/rk"],
            run: add),
        Command(
            path: ["playground", "start"], summary: "start a daemon that died or was stopped",
            details: """
                NAME is a daemon, or a zone for all of its nodes. If a daemon depends on
                something that is missing, such as an active controller, this is reported after
                15 s. The daemon keeps running.
                """,
            positionals: [Positional(name: "NAME", kind: .daemon)],
            flags: [.option("timeout", "TIME", "startup timeout; default: 60s")],
            examples: ["playground start node-2 --dir /tmp/rk"], run: start),
        Command(
            path: ["playground", "stop"], summary: "stop a playground daemon",
            details: "NAME is a daemon, or a zone for all of its nodes.",
            positionals: [Positional(name: "NAME", kind: .daemon)],
            flags: [.toggle("kill", "kill it immediately, to simulate a crash")],
            examples: [
                "playground stop node-2 --dir /tmp/rk",
                "playground stop zone-2 --kill --dir /tmp/rk",
            ],
            run: stop),
        Command(
            path: ["playground", "status"],
            summary: "show the playground's daemons and cluster health",
            details: "Exits 5 when a daemon does not run or the cluster is not healthy.",
            examples: ["playground status --dir /tmp/rk"], run: playgroundStatus),
    ]

    // MARK: up

    private static func up(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let began = Deadline.now()
        let directory = try directory(invocation)
        let requested = try plan(invocation, binaries: directory.binaries)
        let timeout = try invocation.seconds("timeout") ?? 60
        if let state = try directory.state() {
            try refuseContradiction(invocation, state.plan, requested, directory)
        }
        if let refusal = directory.ownershipRefusal { throw refusal }
        try LocalFiles.createDirectory(directory.path)
        var playground: Playground
        do {
            let lock = try directory.lock()
            defer { withExtendedLifetime(lock) {} }
            let old = try directory.state()
            playground = Playground(
                directory, old ?? PlaygroundState(plan: requested))
            if let prometheus = requested.prometheus { playground.use(prometheus) }
            try useBackups(of: requested, in: &playground)
            try playground.awaitExits()
            if old != nil { playground.allowOfflineUpgrade() }
            let missing = playground.daemons.filter { !playground.isRunning($0) }
            // Existing folders are never wiped: they may hold the operator's CA root secret.
            let existing = directory.folders(playground.state)
            let hasStarted: Bool
            do throws(Failure) {
                let removed = try playground.findRemovedNodes(among: missing)
                let wanted = missing.filter { !removed.contains($0.name) }
                hasStarted = !wanted.isEmpty
                if hasStarted {
                    Terminal.say(announcement(playground, wanted, isNew: old == nil))
                    // The search for removed nodes may have started the controllers.
                    try playground.start(wanted.filter { !playground.isRunning($0) })
                } else {
                    Terminal.say("the playground in \(directory.path) is already running")
                    guard invocation.has("detach") else {
                        throw Failure(
                            .refused,
                            "see: kvctl playground status --dir \(Shell.quote(directory.path))")
                    }
                }
                for name in removed {
                    Terminal.say(
                        "not waiting for \(name): it was removed from the cluster, and stays stopped"
                    )
                }
                try playground.waitUntilReady(
                    playground.daemons.filter { !removed.contains($0.name) }, seconds: timeout)
            } catch {
                let wasStarted = !playground.state.processes.isEmpty
                let stopped = try playground.stop(missing)
                if !stopped.isEmpty { Terminal.say("stopped the daemons that had been started") }
                // Nothing was ever started here: the next attempt may choose another topology.
                if old == nil, !wasStarted {
                    try directory.wipe(playground.state, keeping: existing)
                }
                throw error
            }
            if hasStarted {
                let milliseconds = Int((Deadline.now() - began) / 1_000_000)
                Terminal.say("ready after \(Quantity.milliseconds(milliseconds))")
            }
        }
        guard invocation.has("detach") else { return try LiveStatus.run(&playground, invocation) }
        return invocation.output.print(directory.publicFile(playground.state).json) { _ in
            PlaygroundHints.lines(playground, isDetached: true)
        }
    }

    /// Applies the backup options of `requested` to a new or existing playground. A shared destination replaces
    /// separate ones, and vice versa.
    private static func useBackups(of requested: PlaygroundPlan, in playground: inout Playground)
        throws(Failure)
    {
        let both: [DaemonPlan.Kind] = [.controller, .node]
        let isShared = requested.backupDestination != nil
        if isShared || requested.backup != nil {
            try playground.use(requested.backup, for: \.backup, by: [.controller])
        }
        if isShared || requested.dataBackup != nil {
            try playground.use(requested.dataBackup, for: \.dataBackup, by: both)
        }
        if isShared || requested.backup != nil || requested.dataBackup != nil {
            try playground.use(requested.backupDestination, for: \.backupDestination, by: both)
        }
        if let key = requested.backupKey { try playground.use(key, for: \.backupKey, by: both) }
        if let path = requested.backupDestination, !path.hasPrefix("s3://") {
            try LocalFiles.createDirectory(path)
        }
    }

    private static func backupLocation(
        _ invocation: Invocation, _ flag: String
    ) throws(Failure) -> String? {
        guard let location = invocation.string(flag) else { return nil }
        // The daemons have another working directory, so the path must be absolute.
        let isRelative = !location.isEmpty && !location.hasPrefix("/") && !location.contains("://")
        let whole =
            isRelative ? FileManager.default.currentDirectoryPath + "/" + location : location
        if !location.hasPrefix("s3://") {
            _ = try failing(library: ObjectStoreLocation.open(whole))
        }
        return whole
    }

    private static func plan(
        _ invocation: Invocation, binaries: String
    ) throws(Failure) -> PlaygroundPlan {
        var plan = PlaygroundPlan()
        func read(_ flag: String, into number: inout Int, _ range: ClosedRange<Int>) throws(Failure)
        {
            number = try invocation.int(flag, in: range) ?? number
        }
        try read("nodes", into: &plan.nodes, 1...PlaygroundPlan.nodesMax)
        try read("spares", into: &plan.spares, 0...PlaygroundPlan.nodesMax)
        try read("routers", into: &plan.routers, 1...PlaygroundPlan.routersMax)
        try read("controllers", into: &plan.controllers, 1...PlaygroundPlan.controllersMax)
        if let metadata = invocation.string("metadata") {
            try invocation.require(
                PlaygroundPlan.metadataBackends.contains(metadata),
                "--metadata must be embedded or etcd, not \(metadata)")
            guard metadata != "etcd" || EtcdProgram.isInstalled else {
                throw Failure(
                    .refused,
                    "there is no etcd on this machine: install it (Debian: etcd-server), or leave "
                        + "--metadata out")
            }
            plan.metadata = metadata == "etcd" ? metadata : nil
        }
        plan.backup = try backupLocation(invocation, "backup-to")
        plan.dataBackup = try backupLocation(invocation, "data-backup-to")
        plan.backupDestination = try backupLocation(invocation, "backup-destination")
        try invocation.require(
            plan.backupDestination == nil || (plan.backup == nil && plan.dataBackup == nil),
            "--backup-destination cannot be used with --backup-to or --data-backup-to")
        plan.backupKey = invocation.string("backup-key").map {
            $0.hasPrefix("/") ? $0 : FileManager.default.currentDirectoryPath + "/" + $0
        }
        _ = try BackupSource.readKeys(plan.backupKey)
        try read("replicas", into: &plan.replicas, 1...5)
        try read("groups", into: &plan.groups, 1...1000)
        try read("disks", into: &plan.disks, 1...PlaygroundPlan.disksMax)
        plan.zones = try invocation.int("zones", in: 1...PlaygroundPlan.nodesMax)
        try read("port-base", into: &plan.portBase, 1024...65_535 - PlaygroundPlan.portSpan)
        try invocation.require(
            plan.replicas % 2 == 1, "--replicas must be 1, 3 or 5, not \(plan.replicas)")
        if !invocation.has("spares") {
            plan.spares = min(plan.spares, max(0, plan.nodes - plan.replicas))
        }
        try invocation.require(
            plan.nodes - plan.spares >= plan.replicas,
            "\(plan.replicas) replicas need \(plan.replicas) nodes that are not spares; "
                + "--nodes \(plan.nodes) --spares \(plan.spares) leaves \(max(0, plan.nodes - plan.spares))"
        )
        try invocation.require(
            plan.controllers % 2 == 1,
            "--controllers must be 1, 3 or 5, not \(plan.controllers): an even number adds no fault tolerance"
        )
        try invocation.require(
            !invocation.has("secure") || !invocation.has("open"),
            "--secure and --open cannot be used together")
        plan.security =
            invocation.has("open") ? nil : invocation.has("secure") ? .require : .accept
        let rules = invocation.string("rules")
        if invocation.has("with-prometheus") {
            plan.prometheus = try .locate(rulesIn: rules, binaries: binaries)
        } else if rules != nil {
            throw invocation.usage("--rules requires --with-prometheus")
        }
        return plan
    }

    /// Throws if a flag contradicts the topology with which the playground was created.
    private static func refuseContradiction(
        _ invocation: Invocation, _ old: PlaygroundPlan, _ requested: PlaygroundPlan,
        _ directory: PlaygroundDirectory
    ) throws(Failure) {
        let numbers: [(String, Int, Int)] = [
            ("nodes", old.nodes, requested.nodes), ("spares", old.spares, requested.spares),
            ("routers", old.routers, requested.routers),
            ("controllers", old.controllers, requested.controllers),
            ("replicas", old.replicas, requested.replicas),
            ("groups", old.groups, requested.groups),
            ("disks", old.disks, requested.disks), ("zones", old.zones ?? 0, requested.zones ?? 0),
            ("port-base", old.portBase, requested.portBase),
        ]
        if invocation.has("metadata"), old.metadata != requested.metadata {
            throw Failure(
                .refused,
                "the playground in \(directory.path) was made with --metadata "
                    + "\(old.metadata ?? "embedded"); leave the flag out, or use another --dir")
        }
        for flag in ["secure", "open"]
        where invocation.has(flag) && old.security != requested.security {
            throw Failure(
                .refused,
                "the playground in \(directory.path) was made without --\(flag). Change a running "
                    + "cluster with kvctl security, or use another --dir")
        }
        for (flag, old, requested) in numbers where invocation.has(flag) && old != requested {
            throw Failure(
                .refused,
                "the playground in \(directory.path) was made with --\(flag) \(old);"
                    + " --\(flag) \(requested) contradicts that. Leave the flag out, or use another --dir"
            )
        }
    }

    private static func announcement(
        _ playground: Playground, _ daemons: [DaemonPlan], isNew: Bool
    ) -> String {
        var counts = DaemonPlan.Kind.allCases.compactMap { kind -> String? in
            let count = daemons.count { $0.kind == kind }
            guard kind != .prometheus, count > 0 else { return nil }
            return Quantity.of(count, kind.rawValue)
        }
        if daemons.contains(where: { $0.kind == .prometheus }) { counts.append("Prometheus") }
        return "\(isNew ? "new cluster" : "cluster") in \(playground.directory.path): starting "
            + counts.joined(separator: ", ")
    }

    // MARK: down, start, stop

    private static func down(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let directory = try directory(invocation)
        let wipe = invocation.has("wipe")
        guard let state = try directory.state() else {
            guard !wipe || !directory.exists else {
                throw Failure(
                    .refused, "\(directory.path) holds no playground: nothing was removed")
            }
            Terminal.say("there is no playground in \(directory.path): nothing to stop")
            return .ok
        }
        if wipe {
            try invocation.confirmation.require(
                "this removes the cluster in \(directory.path) with all its data",
                word: String(directory.path.split(separator: "/").last ?? ""))
        }
        let lock = try directory.lock()
        defer { withExtendedLifetime(lock) {} }
        // Another kvctl may have started daemons while the prompt was open.
        var playground = Playground(directory, try directory.state() ?? state)
        let stopped = try playground.stop(playground.daemons)
        Terminal.say(
            stopped.isEmpty
                ? "no playground is running in \(directory.path)"
                : "stopped \(stopped.joined(separator: ", "))")
        if wipe {
            try directory.wipe(playground.state)
            Terminal.say("removed the playground in \(directory.path)")
        }
        return .ok
    }

    private static func start(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let timeout = try invocation.seconds("timeout") ?? 60
        return try withDaemons(invocation) { (playground, daemons) throws(Failure) in
            try playground.awaitExits()
            for daemon in daemons where playground.isRunning(daemon) {
                Terminal.say("\(daemon.name) already runs")
            }
            try start(daemons.filter { !playground.isRunning($0) }, of: &playground, timeout)
        }
    }

    /// Starts `daemons` and waits up to `timeout` seconds for each. All are started before the first wait, because they
    /// may depend on each other.
    private static func start(
        _ daemons: [DaemonPlan], of playground: inout Playground, _ timeout: Double
    ) throws(Failure) {
        guard !daemons.isEmpty else { return }
        try playground.start(daemons)
        for daemon in daemons {
            let obstacle = try playground.waitUntilStarted(daemon, seconds: timeout)
            Terminal.say(
                "\(daemon.name) runs"
                    + (obstacle.map { "; the cluster does not serve yet: \($0)" } ?? ""))
        }
    }

    private static func add(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let count = try invocation.int("count", in: 1...PlaygroundPlan.nodesMax) ?? 1
        let timeout = try invocation.seconds("timeout") ?? 60
        return try withPlayground(invocation) { (playground) throws(Failure) in
            let names = try playground.add(nodes: count, isSpare: invocation.has("spare"))
            try start(
                playground.daemons.filter { names.contains($0.name) }, of: &playground, timeout)
        }
    }

    private static func stop(_ invocation: Invocation) throws(Failure) -> ExitCode {
        try withDaemons(invocation) { (playground, daemons) throws(Failure) in
            let stopped =
                invocation.has("kill")
                ? try playground.kill(daemons) : try playground.stop(daemons)
            for daemon in daemons {
                Terminal.say(
                    "\(daemon.name) \(stopped.contains(daemon.name) ? "stopped" : "did not run")")
            }
        }
    }

    /// Locks the playground and runs `body` with the daemon that the command's first argument names or, if it names a
    /// zone, with all nodes of the zone.
    private static func withDaemons(
        _ invocation: Invocation,
        _ body: (inout Playground, [DaemonPlan]) throws(Failure) -> Void
    ) throws(Failure) -> ExitCode {
        try withPlayground(invocation) { (playground) throws(Failure) in
            let name = invocation.positionals[0]
            let daemons = playground.daemons.filter { $0.name == name || $0.zone == name }
            guard !daemons.isEmpty else {
                let zones = Set(playground.daemons.compactMap(\.zone)).sorted()
                let names = playground.daemons.map(\.name) + zones
                throw Failure(
                    .usage,
                    "the playground in \(playground.directory.path) has no '\(name)'"
                        + Suggestion.text(for: name, in: names)
                        + "\nit has " + names.joined(separator: ", "))
            }
            try body(&playground, daemons)
        }
    }

    private static func withPlayground(
        _ invocation: Invocation, _ body: (inout Playground) throws(Failure) -> Void
    ) throws(Failure) -> ExitCode {
        let directory = try directory(invocation)
        guard try directory.state() != nil else { throw missing(directory) }
        if let refusal = directory.ownershipRefusal { throw refusal }
        let lock = try directory.lock()
        defer { withExtendedLifetime(lock) {} }
        guard let state = try directory.state() else { throw missing(directory) }
        var playground = Playground(directory, state)
        try body(&playground)
        return .ok
    }

    // MARK: status

    private static func playgroundStatus(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let directory = try directory(invocation)
        guard let state = try directory.state() else { throw missing(directory) }
        let playground = Playground(directory, state)
        let report = PlaygroundReport(playground, timeout: try invocation.requestTimeout())
        invocation.output.print(report.json) { palette in report.lines(palette) }
        return report.isHealthy ? .ok : .unhealthy
    }

    private static func directory(_ invocation: Invocation) throws(Failure) -> PlaygroundDirectory {
        guard let path = invocation.string("dir"), !path.isEmpty else {
            throw invocation.usage("--dir DIR is missing: the directory of the playground")
        }
        return try PlaygroundDirectory(path)
    }

    private static func missing(_ directory: PlaygroundDirectory) -> Failure {
        Failure(
            .refused,
            "there is no playground in \(directory.path)\nto create one: kvctl playground up "
                + "--dir \(Shell.quote(directory.path))")
    }
}

/// The connection details and example commands that `playground up` prints.
enum PlaygroundHints {
    static func lines(_ playground: Playground, isDetached: Bool) -> [String] {
        guard let router = playground.daemons.first(where: { $0.kind == .router }) else {
            return []
        }
        let directory = Shell.quote(playground.directory.path)
        var client = "redis-cli -p \(router.port)"
        var connecting = client
        if let identity = playground.identityDirectory {
            let certificate = Shell.quote("\(identity)/certificate.pem")
            client = "rk"
            connecting =
                "alias rk="
                + Shell.quote(
                    "redis-cli -p \(router.port) --tls --cacert \(certificate) --cert \(certificate)"
                        + " --key " + Shell.quote("\(identity)/key.pem"))
        }
        var lines = [
            "connect:  \(connecting)",
            "try:      \(client) KV.CREATE stocks",
            "          \(client) HSET stocks A 120 B 75",
            "          \(client) HGETALL stocks",
            "          kvctl shard list --dir \(directory)",
            "          kill -9 a node's pid, watch, then: kvctl playground start node-1 --dir \(directory)",
        ]
        if let controller = playground.daemons.first(where: { $0.kind == .controller }) {
            lines.append("console:  http://\(controller.admin)/console")
            if playground.identityDirectory != nil {
                lines.append(
                    "          to log in, first: kvctl user add NAME --role operator --dir \(directory)"
                )
            }
        }
        if let prometheus = playground.daemons.first(where: { $0.kind == .prometheus }) {
            lines.append("metrics:  \(prometheus.url)")
        }
        if isDetached { lines.append("stop:     kvctl playground down --dir \(directory)") }
        return lines
    }
}
