// A router: the production core, with connections to nodes and controllers around it.

import KVBase
import RouterCore
import ShardCore

/// A node's answer to one operation.
struct ClusterAnswer {
    var token: UInt32
    var error: ErrorCode?
    var hint: (term: Term, node: NodeID)?
    var sequencer = Sequencer.zero
}

/// What the next leader says of a write that the last one has not answered.
struct ClusterFate {
    var write: WriteInquiry.Write
    var error: ErrorCode?
    var sequencer = Sequencer.zero
    /// Of the record before it; nil when that is not told.
    var previous: Sequencer?
}

final class ClusterRouter {
    private static let refreshInterval = Nanoseconds.milliseconds(20)

    private unowned let cluster: WholeCluster
    let process: SimulatedProcess
    /// In the numbers of writes.
    private var name: UInt64 = 0
    private var core = RequestRouter()
    private var effects = RouterEffects()
    private var links = SortedRecords<NodeID, Wire>()
    /// By the place of the controller.
    private var controllers: [Wire?] = []
    private var refreshed = Instant.origin
    /// The core's numbers of clients. For look-up only.
    private var handles: [Int: UInt32] = [:]
    private var owners: [UInt32: ClusterClient] = [:]

    init(_ cluster: WholeCluster, _ process: SimulatedProcess) {
        self.cluster = cluster
        self.process = process
        process.endTurn = { [unowned self] in endTurn() }
    }

    var knowsTable: Bool { !core.map.activeTables.isEmpty }

    private var now: Instant { cluster.now(of: process) }

    func start() {
        process.start()
        core = RequestRouter()
        effects = RouterEffects()
        links = SortedRecords()
        controllers = Array(repeating: nil, count: cluster.controllers.count)
        (handles, owners) = ([:], [:])
        refreshed = .origin
        name = cluster.processRandom.next() | 1
        cluster.every(.milliseconds(5), on: process) { [unowned self] in tick() }
        cluster.every(.milliseconds(50), on: process) { [unowned self] in connect() }
    }

    func crash() {
        guard process.isUp else { return }
        process.end()
        cluster.closeWires(of: process)
        for client in cluster.clients where cluster.routers[client.router] === self {
            guard let slot = client.asked?.slot else { continue }
            cluster.later(.milliseconds(1)) { [self] in cluster.leave(self, client, slot) }
        }
    }

    private func tick() {
        guard let wake = core.nextWake, wake <= now else { return }
        core.advance(now: now, into: &effects)
    }

    // MARK: Clients

    func take(_ asked: ClusterClient.Asked, _ places: Range<Int>, of client: ClusterClient) {
        let handle = handles[client.number] ?? core.openClient()
        handles[client.number] = handle
        owners[handle] = client
        for (place, command) in zip(places, asked.commands[places]) {
            let slot = asked.slot + UInt32(place)
            if let error = submit(command, for: Destination(client: handle, slot: slot, part: 0)) {
                answer(client, slot, error)
            }
        }
    }

    private func submit(
        _ command: ClusterClient.Command, for destination: Destination
    ) -> ErrorCode? {
        let now = now
        return command.key.withUnsafeBytes { key in
            command.value.withUnsafeBytes { value -> ErrorCode? in
                let route = Bytes(WholeCluster.table.utf8).withUnsafeBytes {
                    core.map.route(tableNamed: $0, key: key)
                }
                guard let route else { return .tableNotFound }
                return core.submit(
                    command.code, flags: command.flags, expected: command.expected, route: route,
                    key: key, value: value,
                    for: destination, now: now)?.code
            }
        }
    }

    /// The client has closed its connection.
    func drop(_ client: ClusterClient) {
        guard let handle = handles.removeValue(forKey: client.number) else { return }
        owners[handle] = nil
        core.closeClient(handle)
    }

    private func answer(
        _ client: ClusterClient, _ slot: UInt32, _ error: ErrorCode?,
        _ sequencer: Sequencer = .zero
    ) {
        cluster.later(.microseconds(100)) { [unowned cluster] in
            cluster.answer(client, slot, error, sequencer)
        }
    }

    // MARK: Nodes

    private func connect() {
        for node in core.map.nodes.elements where links[node.id] == nil {
            guard let target = cluster.node(node.id),
                let wire = cluster.dial(from: process, to: target.process)
            else { continue }
            let id = node.id
            wire.didClose[0] = { [unowned self] in
                links.remove(id)
                core.nodeDidClose(id, now: now, into: &effects)
            }
            links.set(wire, for: id)
            cluster.later(.zero, on: target.process) { [unowned self] in target.accept(wire, self) }
            core.nodeDidOpen(id, now: now, into: &effects)
        }
        for (place, controller) in cluster.controllers.enumerated() where controllers[place] == nil
        {
            guard let wire = cluster.dial(from: process, to: controller.process) else { continue }
            wire.didClose[0] = { [unowned self] in controllers[place] = nil }
            controllers[place] = wire
            cluster.later(.zero, on: controller.process) { [unowned self] in
                controller.accept(wire, .router(self, place: place))
            }
        }
    }

    func receive(_ answers: [ClusterAnswer], from node: NodeID) {
        for answer in answers {
            let verdict = core.receive(
                from: node, token: answer.token, error: answer.error, hint: answer.hint, now: now,
                into: &effects)
            deliver(verdict, answer.error, answer.sequencer)
        }
    }

    func receive(
        _ fates: [ClusterFate], from node: NodeID, of group: GroupID, in term: Term
    ) {
        let verdicts = core.receive(
            fates.map {
                WriteResolution(
                    token: $0.write.token, serial: $0.write.serial, error: $0.error,
                    hasPrevious: $0.previous != nil)
            }, from: node, of: group, in: term, now: now, into: &effects)
        for (fate, verdict) in zip(fates, verdicts) {
            for read in verdict.reads { deliver(read, nil, fate.previous ?? .zero) }
            deliver(verdict.write, fate.error, fate.sequencer)
        }
    }

    private func deliver(_ verdict: ResponseVerdict, _ error: ErrorCode?, _ sequencer: Sequencer) {
        guard case .deliver(let destination, _, _) = verdict,
            let client = owners[destination.client]
        else { return }
        answer(client, destination.slot, error, sequencer)
    }

    /// A node says that it leads.
    func observe(_ leader: GroupLeader) {
        core.observe(leader, now: now, into: &effects)
        core.ask(leader, now: now, into: &effects)
    }

    // MARK: Controllers

    func hear(_ acting: ClusterController.Acting, from place: Int) {
        if acting.level >= .second { core.numberWrites(as: name) }
        watch(place, from: core.map.revision)
    }

    private func watch(_ place: Int, from revision: Revision) {
        guard let wire = controllers[place] else { return }
        let controller = cluster.controllers[place]
        cluster.send(wire, from: 0) { controller.watchMap(wire, from: revision) }
    }

    func take(_ update: MapUpdate, from place: Int) {
        let held = core.map.revision
        if update.to < held || (update.to == held && !update.isFull) {
            for case .leader(let leader) in update.changes {
                core.observe(leader, now: now, into: &effects)
            }
        } else if !core.apply(update, now: now, into: &effects), !update.isFull {
            watch(place, from: .none)
        }
    }

    // MARK: Turns

    private func endTurn() {
        while !effects.isEmpty {
            var current = RouterEffects()
            swap(&current, &effects)
            for node in current.unreachable { report(unreachable: node) }
            for (node, inquiry) in current.inquiries {
                guard let wire = links[node], let target = cluster.node(node) else { continue }
                cluster.send(wire, from: 0) { target.answer(inquiry, on: wire) }
            }
            if current.wantsMapRefresh, now - refreshed >= Self.refreshInterval {
                refreshed = now
                for place in controllers.indices { watch(place, from: core.map.revision) }
            }
            for failure in current.failures {
                guard let client = owners[failure.destination.client] else { continue }
                answer(client, failure.destination.slot, failure.error.code)
            }
        }
        var frames: [(node: NodeID, body: Bytes)] = []
        core.flush { node, body, _ in frames.append((node, Bytes(body))) }
        for (node, body) in frames {
            guard let wire = links[node], let target = cluster.node(node) else { continue }
            cluster.send(wire, from: 0) { target.receive(body, on: wire) }
        }
    }

    private func report(unreachable node: NodeID) {
        for (place, wire) in controllers.enumerated() {
            guard let wire else { continue }
            let controller = cluster.controllers[place]
            cluster.send(wire, from: 0) { controller.hear(unreachable: node, on: wire) }
        }
    }
}
