import KVBase
import ShardCore
import WireProtocol

/// Tracks the blocked commands, such as BLPOP, that a router has registered at leaders: at most one per client. A
/// registered command sleeps, with no operation in flight. It wakes on a leader's notice, at its timeout, or when the
/// leader can no longer be relied on to send a notice: the connection has ended, or the map names another leader or
/// another location for the key.
final class WaitRegistry {
    private struct Entry {
        let number: UInt64
        let database: DatabaseID
        let key: Bytes
        let location: ShardLocation
        let deadline: Instant
        /// The node that last confirmed the registration; `.none` before the first confirmation.
        var node = NodeID.none
        var isAsleep = false
        var cause: WaitNotice.Cause?
    }

    private var entries: [UInt32: Entry] = [:]
    private var clientsByNumber: [UInt64: UInt32] = [:]
    private var lastNumber: UInt64 = 0
    /// The timeout and registration number of each sleeping command that has a timeout, sorted with the earliest last.
    private var deadlines: [(at: Instant, number: UInt64)] = []
    /// The value of `RequestRouter.routeVersion` at which all sleeping commands were last checked against the map.
    private var checkedRouteVersion: UInt64 = 0
    private var woken: [UInt32] = []
    private var cancellations: [(node: NodeID, cancellation: WaitCancellation)] = []

    /// When `advance` must be called next.
    var nextWake: Instant { deadlines.last?.at ?? .distantFuture }

    // MARK: Commands

    /// Returns the registration number that the client's next `wait` request carries to the leader. Reuses the client's
    /// number if the key's `location` is unchanged, and otherwise cancels it and assigns a new one. A cancelled number
    /// is never used again, since leaders would refuse it.
    func number(
        for client: UInt32, key: Bytes, in database: DatabaseID, at location: ShardLocation,
        deadline: Instant, _ map: ClusterMap
    ) -> UInt64 {
        if let entry = entries[client], entry.location == location { return entry.number }
        cancel(client, map)
        lastNumber += 1
        entries[client] = Entry(
            number: lastNumber, database: database, key: key, location: location, deadline: deadline
        )
        clientsByNumber[lastNumber] = client
        return lastNumber
    }

    /// Records that `node` has confirmed the registration of the client's blocked command, and puts the command to
    /// sleep. Wakes it again at once if `map` shows that its key or leader has moved.
    func didRegister(_ client: UInt32, at node: NodeID, _ map: ClusterMap) {
        guard var entry = entries[client], !entry.isAsleep else { return }
        (entry.node, entry.isAsleep, entry.cause) = (node, true, nil)
        entries[client] = entry
        if entry.deadline < .distantFuture {
            deadlines.insert((entry.deadline, entry.number), at: deadlineIndex(of: entry))
        }
        if !Self.isCurrent(entry, in: map) { wake(client, .lapsed) }
    }

    /// Returns why the client's blocked command was woken; nil if it has not been woken or is not registered.
    func cause(of client: UInt32) -> WaitNotice.Cause? { entries[client]?.cause }

    /// Removes the client's registered wait, if it has one, and queues a cancellation for the leader. If the leader has
    /// sent a wake-up that the client has not used, the leader then wakes another waiter.
    func cancel(_ client: UInt32, _ map: ClusterMap) {
        guard !entries.isEmpty, let entry = entries.removeValue(forKey: client) else { return }
        clientsByNumber[entry.number] = nil
        removeDeadline(of: entry)
        let cancellation = WaitCancellation(group: entry.location.group, number: entry.number)
        if entry.node != .none { cancellations.append((entry.node, cancellation)) }
        // A `wait` may be on its way there.
        if let leader = map.leader(of: entry.location.group)?.node, leader != entry.node {
            cancellations.append((leader, cancellation))
        }
    }

    // MARK: Events

    /// Wakes the blocked command that a leader's notice names. Ignores the notice if the command is registered at
    /// another node, or is not asleep: its next `wait` request examines the keys again.
    func receive(_ notice: WaitNotice, from node: NodeID) {
        guard let client = clientsByNumber[notice.number], entries[client]!.node == node else {
            return
        }
        wake(client, notice.cause)
    }

    func nodeDidClose(_ node: NodeID) { wakeAll { $0.node == node } }

    func advance(now: Instant) {
        while let next = deadlines.last, next.at <= now {
            wake(clientsByNumber[next.number]!, .lapsed)
        }
    }

    /// Wakes the sleeping commands whose key or leader has moved according to `map`. Does nothing if `routeVersion` is
    /// the same as in the last call, so it must change whenever a key or leader may have moved.
    func follow(_ map: @autoclosure () -> ClusterMap, routeVersion: UInt64) {
        guard routeVersion != checkedRouteVersion else { return }
        checkedRouteVersion = routeVersion
        let map = map()
        wakeAll { !Self.isCurrent($0, in: map) }
    }

    private static func isCurrent(_ entry: Entry, in map: ClusterMap) -> Bool {
        map.leader(of: entry.location.group)?.node == entry.node
            && entry.key.withUnsafeBytes { map.route(ofName: $0, in: entry.database) }?.location
                == entry.location
    }

    private func wakeAll(where isAffected: (Entry) -> Bool) {
        let affected = entries.filter { $0.value.isAsleep && isAffected($0.value) }
        for (client, _) in affected.sorted(by: { $0.value.number < $1.value.number }) {
            wake(client, .lapsed)
        }
    }

    private func wake(_ client: UInt32, _ cause: WaitNotice.Cause) {
        guard let entry = entries[client], entry.isAsleep else { return }
        removeDeadline(of: entry)
        entries[client]!.isAsleep = false
        entries[client]!.cause = cause
        woken.append(client)
    }

    private func deadlineIndex(of entry: Entry) -> Int {
        deadlines.partitioningIndex { ($0.at, $0.number) <= (entry.deadline, entry.number) }
    }

    private func removeDeadline(of entry: Entry) {
        guard entry.isAsleep, entry.deadline < .distantFuture else { return }
        deadlines.remove(at: deadlineIndex(of: entry))
    }

    // MARK: The end of the turn

    /// Returns the clients whose blocked commands were woken since the last call. The caller must resume their
    /// sessions.
    func takeWoken() -> [UInt32] { exchange(&woken, with: []) }

    /// Removes the queued cancellations of waits and passes them to `send`, in one call for each node.
    func flush(_ send: ([WaitCancellation], NodeID) -> Void) {
        while let node = cancellations.first?.node {
            send(cancellations.filter { $0.node == node }.map(\.cancellation), node)
            cancellations.removeAll { $0.node == node }
        }
    }
}
