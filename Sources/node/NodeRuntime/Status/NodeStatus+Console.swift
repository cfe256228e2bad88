// A node's `/console` page. It leads to the active controller's console, or else shows what this node knows.

import AdminHTTP
import Daemon
import EventLoop
import KVBase
import ReplicationCore
import ShardCore

extension NodeStatus {
    func addConsole(to daemon: DaemonContext, name: String) {
        for path in ["/console", NodePage.path] {
            daemon.addPage(path) { [self] request in
                let page = NodePage(name: name, known: read(), request: request)
                if let link = page.activeController.flatMap({
                    page.link(to: NodePage.path, of: $0)
                }) {
                    return .console(at: link)
                }
                return daemon.fallbackPage(request) { page.whole(status: sentence()) }
            }
        }
    }
}

private struct NodePage {
    static let path = "/console/"
    /// The age at which a controller's last response, or the published status, counts as stale. The active controller
    /// answers a ping every second, and the event loop publishes that a second later.
    private static let silenceMax = Nanoseconds.seconds(5)

    let name: String
    let known: NodeStatus.Snapshot
    let request: AdminRequest

    /// The controller that most recently responded as the active one; nil if none has within `silenceMax`. There may be
    /// several candidates, since the node can still be registered with a frozen former leader.
    var activeController: NodeStatus.ControllerStatus? {
        known.controllers.filter { $0.isRegistered && isHeard($0) }
            .max { $0.heardAt ?? .origin < $1.heardAt ?? .origin }
    }

    private func isHeard(_ controller: NodeStatus.ControllerStatus) -> Bool {
        controller.heardAt.map { EventLoop.monotonicNow() - $0 <= Self.silenceMax } ?? false
    }

    func whole(status: String) -> PlainPage {
        var page: PlainPage
        if let activeController {
            page = PlainPage("\(name) does not know the console's address")
            page.paragraph(
                .text(activeController.name ?? "\(activeController.address)"),
                " is the active controller, but has reported no admin address. It needs ",
                .code("listen.admin"),
                " in its settings.")
        } else {
            page = PlainPage("\(name) cannot reach an active controller")
            let heardAt = known.controllers.compactMap(\.heardAt).max()
            page.paragraph(
                "It has reached none \(PlainPage.since(heardAt)). The cause may be the network: check whether other nodes can connect."
            )
        }
        // The time stays at the origin until the logs are replayed.
        guard known.time != .origin else {
            page.paragraph("It is starting, and serves no clients yet.")
            return page
        }
        let age = EventLoop.runningNow() - known.time
        if age > Self.silenceMax {
            page.paragraph(
                .bad("The node is stalled: this page is \(age.count / 1_000_000_000) s old."))
        }
        addClients(to: &page)
        page.paragraph("Its status line: ", .code(status))
        if activeController == nil {
            let standbys = known.controllers.filter { !$0.isRegistered }
            page.addAdvice(
                node: known.nodes.first { $0.id == known.node }?.rpcAddress,
                controllers: known.controllers.map { "\($0.address)" },
                runbooks: standbys.compactMap { link(to: "/runbooks/", of: $0) }.first)
        }
        addControllers(to: &page)
        addDisks(to: &page)
        addGroups(to: &page)
        addNodes(to: &page)
        return page
    }

    private func addClients(to page: inout PlainPage) {
        let services = known.replicas.map(\.service)
        let stopped = services.count { $0 == .nobody }
        let led = services.count { $0 != .owners && $0 != .unknown }
        if stopped > 0 {
            page.paragraph(
                .bad("Not all clients are served: "),
                "\(stopped) of its \(NodeStatus.counted(led, "group")) without a reachable leader."
            )
        } else if led > 0 {
            page.paragraph(
                "Clients are served, as far as this node can tell: each of its groups that needs a leader has one."
            )
        } else {
            page.paragraph(
                "It has no working replica of a leader-based group, and cannot tell whether clients are served."
            )
        }
        page.paragraph(
            "Connections from routers: ", known.routers == 0 ? .bad("none") : "\(known.routers)")
    }

    private func addControllers(to page: inout PlainPage) {
        guard !known.controllers.isEmpty else { return }
        page.heading("Known controllers")
        page.table(
            ["address", "seen from here"],
            known.controllers.map { one in
                let state: PlainPage.Piece =
                    switch one.name {
                    case nil: .bad(one.problem ?? "no connection")
                    case let name? where !one.isRegistered:
                        "\(name) is connected, but is not this node's active controller"
                    case let name? where isHeard(one): "\(name) is active"
                    case let name?: .bad("\(name) was active, and no longer responds")
                    }
                return [.link("\(one.address)", to: link(to: Self.path, of: one)), state]
            })
    }

    private func addDisks(to page: inout PlainPage) {
        page.heading("Disks")
        let open = known.disks.map { disk -> [PlainPage.Piece] in
            let problem =
                disk.isFailed ? "failed" : disk.isFull ? "full" : disk.isSlow ? "slow" : nil
            return [
                .text(disk.path), problem.map { .bad($0) } ?? "healthy",
                .text(NodeStatus.amount(disk.dataBytes)), .text(NodeStatus.amount(disk.freeBytes)),
            ]
        }
        page.table(
            ["directory", "state", "data", "free"],
            known.lostDisks.map { [.text($0), .bad("cannot be opened"), "", ""] } + open)
    }

    private func addGroups(to page: inout PlainPage) {
        guard !known.replicas.isEmpty else { return }
        let names = Dictionary(known.nodes.map { ($0.id, $0.name) }) { first, _ in first }
        func name(_ node: NodeID) -> String { names[node] ?? "node \(node)" }
        let reached = reached
        let rows = known.replicas.map { replica -> (rank: Int, cells: [PlainPage.Piece]) in
            let peers = replica.voters.map(\.node).filter { $0 != known.node }
            let isWhole = peers.allSatisfy(reached.contains)
            let list = peers.map { name($0) + (reached.contains($0) ? "" : " (not reached)") }
                .joined(separator: ", ")
            let leader: PlainPage.Piece =
                switch replica.service {
                case .leader(let node): .text(name(node))
                case .nobody: .bad("none")
                case .owners: "needs none"
                case .unknown: .bad("not known")
                }
            let isStopped = replica.service == .nobody || replica.service == .unknown
            return (
                isStopped ? 0 : isWhole ? 2 : 1,
                [
                    "\(replica.group)",
                    // A pre-candidate is shown as a candidate; the difference does not matter on this page.
                    .text(
                        replica.role == "\(Replica.Role.preCandidate)"
                            ? "\(Replica.Role.candidate)" : replica.role),
                    leader, isWhole ? .text(list) : .bad(list),
                ]
            )
        }
        page.heading("Groups")
        page.table(
            ["group", "here", "leader", "peers"], rows.sorted { $0.rank < $1.rank }.map(\.cells))
    }

    private func addNodes(to page: inout PlainPage) {
        let reached = reached
        let others = known.nodes.filter { $0.id != known.node }
        guard !others.isEmpty else { return }
        page.heading("Other nodes")
        page.table(
            ["node", "zone", "seen from here"],
            (others.filter { !reached.contains($0.id) } + others.filter { reached.contains($0.id) })
                .map { node in
                    [
                        .link(node.name, to: request.link(to: Self.path, at: node.adminAddress)),
                        .text(node.zone),
                        reached.contains(node.id) ? "connected" : .bad("not reached"),
                    ]
                })
    }

    /// The peers with an open connection.
    private var reached: Set<NodeID> { Set(known.peers.filter(\.isOpen).map(\.node)) }

    func link(to path: String, of controller: NodeStatus.ControllerStatus) -> String? {
        request.link(to: path, at: controller.admin, isSecure: controller.isSecure)
    }
}
