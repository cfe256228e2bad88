// What a router tells of itself: how long requests take, which are slow, and how it stands.

import EventLoop
import KVBase
import Metrics
import RouterCore
import ShardCore
import SystemdSupport
import Trust

extension RouterLoop {
    func observe(_ code: OperationCode, took duration: Nanoseconds) {
        guard options.upstreamDurations.count == 4 else { return }
        let place =
            switch code {
            case .get: 0
            case .put: 1
            case .delete: 2
            default: 3
            }
        options.upstreamDurations[place].observe(duration)
    }

    /// Notes how long a command took that was read at `since`. True when that is longer than `slow.request`.
    func observe(_ operation: OperationClass, since: Instant) -> Bool {
        let took = now - since
        if took.count > slowestRequest.count { slowestRequest = took }
        if operation.rawValue < options.requestDurations.count {
            options.requestDurations[operation.rawValue].observe(took)
        }
        return options.slowRequest > .zero && took > options.slowRequest
    }

    /// Of a command with several operations the times are those of the last that was answered.
    func tell(_ slow: SlowLog.Entry) {
        statistics.countSlow(slow.operation)
        slowLog.add(slow)
        func milliseconds(_ name: String, _ duration: Nanoseconds) -> LogField {
            LogField("\(name)_ms", duration.count / 1_000_000)
        }
        var fields = [
            LogField("op", slow.operation.name), LogField("result", slow.result.name),
            milliseconds("took", slow.took),
        ]
        if let queued = slow.queued, let upstream = slow.upstream {
            fields += [
                milliseconds("queue", queued), milliseconds("upstream", upstream),
                LogField("node", slow.node),
            ]
        }
        if slow.stays.count > 1 {
            let tried = slow.stays.map { stay in
                "\(stay.node.isEmpty ? "none" : stay.node) \(stay.took.count / 1_000_000) ms"
                    + (stay.reason.map { " (\($0.name))" } ?? "")
            }
            fields.append(LogField("tried", tried.joined(separator: ", ")))
        }
        fields += [
            LogField("command", slow.command), LogField("table", slow.table),
            LogField("key", EscapedText.text(slow.key)), LogField("bytes", slow.bytes),
            LogField("client", String(decoding: slow.clientName, as: UTF8.self)),
            LogField("user", slow.user), LogField("address", slow.address),
        ]
        log.warning("slow request", fields, event: .slowRequest)
    }

    /// Why clients are better off with another router; nil while this one serves. One node that is gone,
    /// or a group without a leader, is the same for all routers and no reason to leave this one.
    var uselessness: String? {
        guard !isStopping else { return "the router stops" }
        guard core.map.revision != .none else { return "no cluster map yet" }
        var (leaders, served): (Set<NodeID>, Set<NodeID>) = ([], [])
        for group in core.map.groups.elements {
            guard let leader = core.map.leader(of: group.id)?.node, leader != .none else {
                continue
            }
            leaders.insert(leader)
            // One whose connection broke just now may have led everything, and is being replaced.
            if answered(leader), !isCutOff(from: group) { served.insert(leader) }
        }
        let reached = served.count
        guard 2 * reached < leaders.count else { return nil }
        return "\(leaders.count - reached) of \(leaders.count) nodes that lead groups do not answer"
    }

    /// On the small side of a cut: a node there answers, though it leads no longer, and nobody can say so.
    private func isCutOff(from group: Group) -> Bool {
        !controllers.hearsActing
            && 2 * group.placements.count { answered($0.node) } <= group.placements.count
    }

    private func isReached(_ node: NodeID) -> Bool { core.isOpen(node) && answered(node) }

    private func answered(_ node: NodeID) -> Bool {
        nodes[node].map { $0.silence(at: now) <= Self.silenceMax } ?? false
    }

    /// Replies that clients have not taken.
    var unreadBytes: Int { sessions.reduce(0) { $0 + ($1?.connection.pendingWriteBytes ?? 0) } }

    func publishStatus() {
        lastPublished = now
        isFullOfReplies = unreadBytes > Self.unreadBytesMax
        var problems: [String] = []
        if !keyring.isReady {
            problems.append(
                RouterSnapshot.waitsForAdmission
                    + (keyring.problem ?? "contacting a controller"))
        }
        if core.map.revision == .none {
            problems.append(
                controllers.refusal.map { RouterSnapshot.waitsForAdmission + $0 }
                    ?? "no cluster map yet: no controller has answered")
        }
        var groupsUnroutable = 0
        let unreachedBefore = unreachedSince
        unreachedSince = [:]
        for group in core.map.groups.elements {
            guard group.isLed else {
                let reached = group.placements.count { isReached($0.node) }
                guard 2 * reached <= group.placements.count else { continue }
                groupsUnroutable += 1
                problems.append(
                    "only \(reached) of \(group.placements.count) nodes of group \(group.id)"
                        + " (quorum tables) respond")
                continue
            }
            if !reachesLeader(of: group.id) {
                unreachedSince[group.id] = unreachedBefore[group.id] ?? now
            }
            groupsUnroutable += 1
            guard let leader = core.map.leader(of: group.id), leader.node != .none else {
                problems.append("group \(group.id) has no leader")
                continue
            }
            if !core.isOpen(leader.node) {
                let name = core.map.nodes[leader.node]?.name ?? "\(leader.node)"
                problems.append("no connection to \(name), which leads group \(group.id)")
            } else if !isReached(leader.node) {
                let name = core.map.nodes[leader.node]?.name ?? "\(leader.node)"
                problems.append("no answer from \(name), which leads group \(group.id)")
            } else if isCutOff(from: group) {
                problems.append(
                    "most nodes of group \(group.id) do not answer, and no active controller is reachable"
                )
            } else {
                groupsUnroutable -= 1
            }
        }
        status.publish(
            RouterSnapshot(
                problems: problems, statistics: statistics, core: core.counters,
                quorum: quorum.counters,
                revision: core.map.revision, clients: sessionCount,
                nodesOpen: nodes.values.count { $0.isOpen }, nodes: nodes.count,
                controllerIsConnected: controllers.isConnected,
                pendingOperations: core.pendingOperations + quorum.pendingOperations,
                pendingBytes: core.pendingBytes + quorum.pendingBytes,
                groupsUnroutable: groupsUnroutable,
                links: nodes.sorted { $0.key < $1.key }.map { id, client in
                    RouterSnapshot.NodePicture(
                        node: id, name: core.map.nodes[id]?.name ?? "\(id)",
                        isOpen: client.isOpen, unsentBytes: client.unsentBytes)
                }, slow: slowLog.entries))
    }

    static let usageInterval = Nanoseconds.seconds(5)

    /// Takes what clients have used lately into the books, and to the history of load.
    func publishUsage() {
        controllers.tell(meter.take())
        for session in sessions { session?.use(session?.usage.table ?? .none) }
        usage.answers.take(
            ResponseHistory.Counts(statistics, options.requestDurations), uptime: now - startTime,
            clock: EventLoop.wallClockNanoseconds() / 1_000_000)
        usage.turn(now: now, busy: loop.busyNanoseconds)
        let names = core.map.tables
        status.publish(usage.report(now: now, busy: loop.busyNanoseconds) { names[$0]?.name })
    }
}
