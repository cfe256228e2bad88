import Daemon
import EventLoop
import KVBase
import RPC
import RouterCore
import SecurityCore
import ShardCore
import SystemdSupport
import TelemetryCore
import Trust
import WireProtocol

/// The router's connections to the controllers. It follows the cluster map at every reachable controller, and adopts
/// the newest revision. Table requests go to the controller that is active in the highest term, and to the next
/// controller if they are refused without effect.
final class ControllerLink {
    fileprivate unowned let host: RouterLoop
    private let router: Router
    private var ends: [ControllerEnd] = []
    private var choice: ControllerChoice
    private var requests = PendingTableRequests<PendingTableRequest>(limit: 10_000)
    private var lastRefresh = Instant.origin
    /// The unique ID in this router's sequencers for quorum tables; nil until a controller has assigned it.
    private(set) var number: NodeID?
    /// When the first table request that timed out was made; nil if none has timed out since a controller last
    /// responded.
    private(set) var silentSince: Instant?

    private static let refreshInterval = Nanoseconds.milliseconds(20)

    fileprivate static let clusterTooOld = DatabaseError(
        .refused,
        "the cluster is below format version \(FormatVersion.lowest.rawValue), which this router requires:"
            + " finalize the upgrade with the previous release, or run kvctl cluster upgrade --offline"
    )

    private struct PendingTableRequest {
        var request: TableRequest
        var origin: RequestOrigin?
        var asked: Instant
        var deadline: Instant
        var objection: (() -> DatabaseError?)?
        var completion: (DatabaseError?) -> Void
        /// The index in `ends` of the controller that the request was sent to; nil while the request waits to be sent.
        var end: Int?
    }

    init(host: RouterLoop, addresses: [SocketAddress]) {
        self.host = host
        router = host.router
        choice = ControllerChoice(count: addresses.count)
        for address in addresses {
            ends.append(ControllerEnd(index: ends.count, address: address, link: self))
        }
        host.keyring.whenReady { [unowned self] in
            for end in ends { end.start(self.host) }
        }
    }

    /// Whether any controller can be asked.
    var isConnected: Bool { choice.hasCandidate }

    /// Whether an active controller is connected, which would announce new leaders.
    var hasActiveController: Bool { active != nil }

    private var active: Int? { choice.active }
    private var activeConnection: RPCConnection? { active.flatMap { ends[$0].connection } }

    /// The reason for which a controller refused to authenticate this router at the last attempt.
    var refusal: String? {
        ends.lazy.compactMap(\.lastError).first { $0.code == .unauthenticated }?.message
    }

    func close() { for end in ends { end.close() } }

    // MARK: Map

    /// Asks for the changes since the router's map, at most once per `refreshInterval`.
    func refresh(now: Instant) {
        guard now - lastRefresh >= Self.refreshInterval else { return }
        lastRefresh = now
        let revision = router.core.map.revision
        for end in ends { end.watch(from: revision) }
    }

    func reportUnreachable(_ node: NodeID) {
        for end in ends { end.connection?.send(.unreachable) { $0.write(node) } }
    }

    /// Sends the load by client to the active controller. Without one, the load history has a gap.
    func send(_ clients: [ClientHeat]) {
        guard !clients.isEmpty, let active, ends[active].takesClientHeat else { return }
        ends[active].connection?.send(.clientHeat) { writer in
            for client in clients { client.encode(into: &writer) }
        }
    }

    func report(_ usage: [QuotaUsage]) {
        activeConnection?.send(.quotaUsage) { writer in
            for quota in usage { quota.encode(into: &writer) }
        }
    }

    /// Tells the active controller which shards transactions use together. If no active controller is connected, the
    /// report is dropped, since the next transaction repeats it.
    func report(_ report: LinkReport) {
        activeConnection?.send(.transactionLinks) { report.encode(into: &$0) }
    }

    /// Sends all controllers the counts of each database's requests that sharding would refuse, so that the verdicts on
    /// sharding survive a failover.
    func report(_ reports: [ShardingReport]) {
        for end in ends where !reports.isEmpty {
            end.connection?.send(.shardingReports) { writer in
                for report in reports { report.encode(into: &writer) }
            }
        }
    }

    /// Sends telemetry to all controllers, including standbys, so that the history survives a failover.
    func sendTelemetry() { for end in ends { end.sendTelemetry() } }

    /// Reports this router's clock offset to the active controller.
    func ping() { activeConnection?.ping() }

    /// Records that a controller is active. If it was not before, it gets the clock offset at once.
    private func didClaimActive(_ index: Int, in term: Term?) {
        if choice.didClaimActive(index, term: term) { ping() }
    }

    fileprivate func endDidOpen(_ index: Int, cluster: UInt64) {
        host.learn(cluster: cluster)
        choice.didConnect(index)
        ends[index].watch(from: router.core.map.revision)
        // A controller that has just started waits for every node, unless it is told that one is gone.
        for node in host.lostNodes {
            ends[index].connection?.send(.unreachable) { $0.write(node) }
        }
        sendWaiting()
    }

    fileprivate func receive(
        _ index: Int, _ kind: FrameKind, _ body: UnsafeRawBufferPointer
    ) throws(DatabaseError) {
        var reader = ByteReader(body)
        switch kind {
        case .mapUpdate:
            let update = try MapUpdate(from: &reader)
            ends[index].isBehind = !router.apply(update)
            if ends[index].isBehind {
                ends[index].watch(from: .none)
            } else {
                didClaimActive(index, in: Term(update.to.rawValue >> 32))
            }
        case .controllerRole:
            let role = try readRole(from: &reader, of: ends[index])
            if let formatVersions = role.formatVersions {
                router.raiseFormatVersion(to: formatVersions.finalized)
            }
            ends[index].takesClientHeat = role.wantsClientHeat
            guard role.isActive else {
                ends[index].isWatched = false
                choice.didStandBy(index)
                return
            }
            didClaimActive(index, in: role.formatVersions?.term)
            if !ends[index].isWatched { ends[index].watch(from: router.core.map.revision) }
            sendWaiting()
        case .security: host.keyring.learn(try SecurityState(from: &reader))
        case .quotaShares:
            var shares: [QuotaShare] = []
            while !reader.isAtEnd { shares.append(try QuotaShare(from: &reader)) }
            if index == active { router.quotas.apply(shares, now: host.loop.now) }
        case .tableResponse:
            let id = try reader.readUInt32()
            let error = try reader.readError()
            if error == nil, requests[id]?.request == .number { number = try reader.read() }
            finish(id, error, from: index)
        default:
            throw DatabaseError(
                .malformed,
                "protocol error: the router received an unexpected \(kind) message from a controller"
            )
        }
    }

    /// Decodes a controller's role. Throws `clusterTooOld` if it announces a format version at which this router does
    /// not run, which closes the connection before the first map.
    private func readRole(from reader: inout ByteReader, of end: ControllerEnd)
        throws(DatabaseError) -> ControllerRole
    {
        do {
            return try ControllerRole(from: &reader)
        } catch {
            // `FormatVersion` has no case for such a version. The greeting alone does not prove one, since a controller
            // may greet before it has read the metadata.
            let greeted = end.connection?.peer?.formatVersions.lowest ?? .max
            throw greeted < FormatVersion.lowest.rawValue ? Self.clusterTooOld : error
        }
    }

    fileprivate func endDidClose(_ index: Int) {
        choice.didDisconnect(index)
        for id in requests.ids {
            guard let request = requests[id], request.end == index else { continue }
            requests.update(id) { $0.end = nil }
            if request.request.isRepeatable { continue }
            requests.remove(id)
            request.completion(
                DatabaseError(
                    .unknownOutcome,
                    "the connection to the controller broke; the request may have taken effect"))
        }
        choice.preferNext()
        sendWaiting()
    }

    // MARK: Tables

    /// Sends a table request to the active controller, and calls `completion` with nil on success, or with the
    /// controller's or the router's error. `objection` is checked before each later attempt to send, and an error from
    /// it cancels the request. Never completes before this returns, because the caller is in the middle of a command.
    func request(
        _ request: TableRequest, for origin: RequestOrigin? = nil,
        unless objection: (() -> DatabaseError?)? = nil,
        _ completion: @escaping (DatabaseError?) -> Void
    ) {
        let pending = PendingTableRequest(
            request: request, origin: origin, asked: router.now,
            deadline: router.now + router.core.tuning.requestDeadline, objection: objection,
            completion: completion, end: nil)
        guard let id = requests.add(pending, for: origin?.user) else {
            host.loop.schedule(after: .zero) {
                completion(DatabaseError(.overloaded, "too many table requests are in progress"))
            }
            return
        }
        send(id)
        host.wakeForControllers()
    }

    /// Resends waiting requests, and fails those past their deadline. Returns whether any remain.
    func advance(now: Instant) -> Bool {
        for id in requests.ids {
            guard let request = requests[id], request.deadline <= now else { continue }
            requests.remove(id)
            silentSince = silentSince ?? request.asked
            request.completion(
                request.end == nil
                    ? DatabaseError(
                        .deadlineExceeded, "no controller is reachable; nothing was changed")
                    : DatabaseError(
                        request.request == .confirmMap ? .unavailable : .unknownOutcome,
                        "the controller did not respond; the request may still take effect"))
        }
        sendWaiting()
        return !requests.isEmpty
    }

    private func finish(_ id: UInt32, _ error: DatabaseError?, from index: Int) {
        guard let request = requests[id], request.end == index else { return }
        if request.request == .confirmMap, error == nil, ends[index].isBehind {
            // The router's map is still behind, so `advance` asks again, after the request for the whole map.
            requests.update(id) { $0.end = nil }
            return
        }
        if let error, error.code == .notLeader || error.code == .unavailable {
            // The controller is not the active one, or has only just become active. `advance` asks again.
            requests.update(id) { $0.end = nil }
            choice.preferNext()
            return
        }
        requests.remove(id)
        silentSince = nil
        request.completion(error)
    }

    private func sendWaiting() {
        for id in requests.ids {
            guard let request = requests[id], request.end == nil else { continue }
            if let error = request.objection?() {
                requests.remove(id)
                request.completion(error)
            } else {
                send(id)
            }
        }
    }

    private func send(_ id: UInt32) {
        guard let target = choice.target, let connection = ends[target].connection else {
            choice.preferNext()
            return
        }
        requests.update(id) { $0.end = target }
        connection.send(.tableRequest) {
            $0.write(id)
            requests[id]!.request.encode(into: &$0)
            requests[id]!.origin?.encode(into: &$0)
        }
    }
}

/// One controller's address and the connection to it.
private final class ControllerEnd: RPCConnectionDelegate {
    private let index: Int
    private let address: SocketAddress
    private unowned let link: ControllerLink
    private var client: RPCClient?
    /// Whether this controller's last map update did not apply to the router's map, so that the whole map was requested
    /// and has not started to arrive.
    var isBehind = false
    /// The controller was asked for map updates, and has not become a standby since.
    var isWatched = false
    var takesClientHeat = false
    private(set) var lastError: DatabaseError?
    private var isClosed = false
    private var telemetryCursor = TelemetryOutbox.Cursor()

    init(index: Int, address: SocketAddress, link: ControllerLink) {
        self.index = index
        self.address = address
        self.link = link
    }

    var connection: RPCConnection? { client?.connection }

    func start(_ host: RouterLoop) {
        guard !isClosed else { return }
        let hello: () -> Hello = { [unowned host] in host.hello(expecting: .none) }
        client = RPCClient(
            transport: host.transport, address: address, hello: hello, delegate: self)
    }

    func watch(from revision: Revision) {
        guard let connection else { return }
        isWatched = true
        connection.send(.watchMap) { $0.write(revision) }
    }

    func sendTelemetry() { link.host.telemetry.send(on: connection, after: &telemetryCursor) }

    func close() {
        isClosed = true
        client?.close()
    }

    func connectionDidOpen(_ connection: RPCConnection) {
        // This error follows the handshake, and would otherwise be logged at every attempt.
        if lastError != ControllerLink.clusterTooOld { lastError = nil }
        link.endDidOpen(index, cluster: connection.peer?.cluster ?? 0)
        telemetryCursor = TelemetryOutbox.Cursor()
        sendTelemetry()
    }

    func connection(
        _ connection: RPCConnection, didReceive kind: FrameKind, body: UnsafeRawBufferPointer
    ) throws(DatabaseError) {
        try link.receive(index, kind, body)
    }

    func connectionDidClose(_ connection: RPCConnection, reason: DatabaseError?) {
        (isWatched, takesClientHeat) = (false, false)
        // An error that repeats at every attempt is logged only once.
        if let reason, reason != lastError, !isClosed {
            link.host.log.warning(
                "controller connection closed",
                [LogField("address", address), LogField("reason", reason.message)],
                event: .controllerLost)
        }
        lastError = reason
        link.endDidClose(index)
    }
}
