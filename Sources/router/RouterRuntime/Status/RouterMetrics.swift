// The metric families of a router, read from its last snapshot.

import EventLoop
import KVBase
import Metrics
import RPC
import RouterCore
import ShardCore

enum RouterMetrics {
    static func register(in registry: MetricsRegistry, _ status: RouterStatus) {
        registerCommands(registry, status)
        registerRouting(registry, status)
        registerQuorum(registry, status)
        registerConnections(registry, status)
        registry.gauge(ClusterClock.metricName, ClusterClock.metricHelp) {
            status.clock.offsetSeconds
        }
    }

    /// Registers the histograms of the time from accepting a request to its response, for get, put, delete and list.
    static func upstreamDurations(in registry: MetricsRegistry) -> [DurationHistogram] {
        [OperationClass.get, .put, .delete, .list].map { operation in
            registry.histogram(
                "kvrouter_upstream_duration_seconds",
                "Time from accepting a request to a node's response, retries included.",
                MetricLabel("op", operation.name))
        }
    }

    /// Registers the histograms of the time from reading a command to writing its reply, by operation class.
    static func requestDurations(in registry: MetricsRegistry) -> [DurationHistogram] {
        OperationClass.allCases.map { operation in
            registry.histogram(
                "kvrouter_request_duration_seconds",
                "Time from reading a client command to its reply; commands that the router"
                    + " answers by itself are excluded.",
                MetricLabel("op", operation.name))
        }
    }

    private static func registerCommands(_ registry: MetricsRegistry, _ status: RouterStatus) {
        registry.collector(
            "kvrouter_requests_total", .counter, "Client commands completed, by outcome."
        ) {
            let statistics = status.current.statistics
            var samples: [MetricSample] = []
            for operation in OperationClass.allCases {
                for result in CommandResult.allCases {
                    samples.append(
                        MetricSample(
                            labels: [
                                MetricLabel("op", operation.name),
                                MetricLabel("result", result.name),
                            ], value: Double(statistics[operation, result])))
                }
            }
            return samples
        }
        registry.collector(
            "kvrouter_requests_shed_total", .counter, by: "reason",
            "Requests refused because too many were in flight in this router or to one node."
        ) {
            let core = status.current.core
            return [("router_full", core.refusedFull), ("node_full", core.refusedNodeFull)]
        }
        registry.collector(
            "kvrouter_slow_requests_total", .counter, by: "op",
            "Commands that took longer than slow.request."
        ) {
            let statistics = status.current.statistics
            return OperationClass.allCases.map { ($0.name, statistics.slowCount($0)) }
        }
        registry.counter(
            "kvrouter_operations_total", "Requests accepted from clients, retries not counted."
        ) { Double(status.current.core.submitted) }
        registry.counter(
            "kvrouter_operations_sent_total", "Requests sent to nodes, including retries."
        ) { Double(status.current.core.sent) }
        registry.counter(
            "kvrouter_frames_total",
            "Request batches (network frames) sent to nodes."
        ) { Double(status.current.core.frames) }
        registry.counter(
            "kvrouter_turns_total",
            "Event loop iterations that sent requests or replies."
        ) { Double(status.current.statistics.busyTurns) }
        registry.gauge(
            "kvrouter_requests_in_flight",
            "Requests in flight: queued or sent to a node, and awaiting a response."
        ) { Double(status.current.pendingOperations) }
        registry.gauge("kvrouter_pending_bytes", "Bytes of the requests in flight.") {
            Double(status.current.pendingBytes)
        }
    }

    /// Registers the request and byte counters that are labelled with table and user names.
    static func registerUsage(_ registry: MetricsRegistry, _ status: RouterStatus) {
        registry.collector(
            "kvrouter_table_operations_total", .counter, by: "table",
            "Client requests, for the 32 busiest tables."
        ) { status.usage.tableSums.map { ($0.name, $0.usage.operations) } }
        registry.collector(
            "kvrouter_table_bytes_total", .counter,
            "Bytes of keys and values sent to and received from nodes, for the 32 busiest tables."
        ) {
            status.usage.tableSums.flatMap {
                Self.samples(MetricLabel("table", $0.name), $0.usage)
            }
        }
        registry.collector(
            "kvrouter_user_operations_total", .counter, by: "user",
            "Client requests, for the 32 busiest users."
        ) { status.usage.userSums.map { ($0.key, $0.usage.operations) } }
        registry.collector(
            "kvrouter_user_bytes_total", .counter,
            "Bytes of keys and values sent to and received from nodes, for the 32 busiest users."
        ) { status.usage.userSums.flatMap { Self.samples(MetricLabel("user", $0.key), $0.usage) } }
    }

    private static func samples(_ label: MetricLabel, _ usage: Usage) -> [MetricSample] {
        [("in", usage.receivedBytes), ("out", usage.sentBytes)].map { direction, bytes in
            MetricSample(
                labels: [label, MetricLabel("direction", direction)], value: Double(bytes))
        }
    }

    private static func registerRouting(_ registry: MetricsRegistry, _ status: RouterStatus) {
        registry.collector(
            "kvrouter_retries_total", .counter, by: "reason",
            "Requests that were not answered at their first attempt, by reason."
        ) {
            let core = status.current.core
            return RetryReason.allCases.map { ($0.name, core[$0]) }
        }
        registry.collector(
            "kvrouter_route_lookups_total", .counter, by: "result",
            "Look-ups in the cluster map: hit, miss (no such table), stale (refused by a node)."
        ) {
            let current = status.current
            return [
                ("hit", current.core.submitted), ("miss", current.statistics.unknownTables),
                ("stale", current.core[.staleEpoch]),
            ]
        }
        registry.gauge(
            "kvrouter_route_epoch",
            "Revision of the cluster map in use: the controller term times 2^32, plus the"
                + " revision's number in that term. A higher value means a newer map."
        ) {
            Double(status.current.revision.rawValue)
        }
        registry.counter(
            "kvrouter_map_updates_total", "Updates of the cluster map applied."
        ) { Double(status.current.statistics.mapUpdates) }
        registry.counter(
            "kvrouter_pubsub_published_total", "Messages of this router that the hub accepted."
        ) { Double(status.current.statistics.publishedMessages) }
        registry.counter(
            "kvrouter_pubsub_delivered_total", "Messages written to subscribers of this router."
        ) { Double(status.current.statistics.deliveredMessages) }
        registry.collector(
            "kvrouter_pubsub_closed_total", .counter, by: "reason",
            "Subscribers closed: slow (too many unread messages), hub (it changed or was lost)."
        ) {
            let statistics = status.current.statistics
            return [
                ("slow", statistics.slowSubscribers), ("hub", statistics.interruptedSubscribers),
            ]
        }
        registry.gauge(
            "kvrouter_groups_unroutable",
            "Groups that have no known leader, or no connection to it."
        ) { Double(status.current.groupsUnroutable) }
        registry.collector(
            "kvrouter_level_answers_total", .counter, by: "level",
            "Requests served at a non-default consistency level: stale reads, and writes"
                + " acknowledged by the leader alone or by all replicas."
        ) {
            let core = status.current.core
            return [
                ("stale", core.staleReads), ("leader", core.writesByLeader),
                ("all", core.writesByAll),
            ]
        }
        registry.counter(
            "kvrouter_unconfirmed_writes_total",
            "Writes acknowledged by the leader alone and never confirmed by a majority: they may be lost."
        ) { Double(status.current.core.writesUnconfirmed) }
        registry.counter(
            "kvrouter_late_responses_total",
            "Node responses that arrived after the client had already received a reply."
        ) { Double(status.current.core.lateResponses) }
    }

    private static func registerQuorum(_ registry: MetricsRegistry, _ status: RouterStatus) {
        registry.collector(
            "kvrouter_quorum_operations_total", .counter, by: "op",
            "Requests on quorum tables: reads, writes and list pages."
        ) {
            let quorum = status.current.quorum
            return [("read", quorum.reads), ("write", quorum.writes), ("list", quorum.pages)]
        }
        registry.collector(
            "kvrouter_quorum_requests_total", .counter, by: "result",
            "Requests to replicas of quorum tables: sent, or skipped for lack of a connection."
        ) {
            let quorum = status.current.quorum
            return [("sent", quorum.requests), ("unsent", quorum.unsent)]
        }
        registry.counter(
            "kvrouter_quorum_unfinished_writes_total",
            "Acknowledged quorum table writes that not all replicas confirmed; anti-entropy repairs them."
        ) { Double(status.current.quorum.unfinished) }
    }

    private static func registerConnections(_ registry: MetricsRegistry, _ status: RouterStatus) {
        registry.collector(
            "kvrouter_connections", .gauge, by: "side",
            "Open connections."
        ) {
            let current = status.current
            return [("client", current.clients), ("node", current.nodesOpen)]
        }
        registry.collector(
            "kvrouter_backends", .gauge, by: "state",
            "Number of nodes in the router's cluster map."
        ) {
            let current = status.current
            return [("up", current.nodesOpen), ("down", current.nodes - current.nodesOpen)]
        }
        registry.gauge("kvrouter_controller_connected", "1 while a controller is connected.") {
            status.current.controllerIsConnected ? 1 : 0
        }
        registry.counter(
            "kvrouter_handshakes_total", "Completed client TLS handshakes."
        ) { Double(status.current.statistics.handshakes) }
        registry.collector(
            "kvrouter_logins_total", .counter, by: "proof",
            "Successful client logins, by authentication method."
        ) {
            let statistics = status.current.statistics
            return [
                ("password", statistics.passwordLogins),
                ("certificate", statistics.certificateLogins),
            ]
        }
        registry.collector(
            "kvrouter_access_refused_total", .counter, by: "reason",
            "Clients or commands refused for lack of authentication or permission."
        ) {
            let statistics = status.current.statistics
            return AccessRefusal.allCases.map { ($0.name, statistics[$0]) }
        }
        registry.counter(
            "kvrouter_clients_refused_total",
            "Connections refused because of clients.max or the open file limit."
        ) {
            Double(status.current.statistics.refusedClients)
        }
    }
}

extension MetricsRegistry {
    /// Registers a metric family with one label. `values` returns each value of the label with its count.
    fileprivate func collector<Count: BinaryInteger & Sendable>(
        _ name: String, _ kind: FamilyType, by label: String, _ help: String,
        _ values: @escaping @Sendable () -> [(String, Count)]
    ) {
        collector(name, kind, help) {
            values().map { MetricSample(labels: [MetricLabel(label, $0.0)], value: Double($0.1)) }
        }
    }
}
