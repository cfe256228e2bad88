// A controller's presence in etcd: its lease, its entry, and the election of the active one.
//
// As in etcd's own recipe for elections (client/v3/concurrency), the holder of the election key is elected
// for as long as its lease lives. Deviation: all candidates put one key, so who is next is left to chance.

import KVBase
import Synchronization
import Threads

/// A controller's lease and candidacy in etcd. One thread owns it, and a worker calls etcd.
public final class EtcdSession {
    private struct KeepAliveResult: Sendable {
        var lease: UInt64 = 0
        /// The lease's remaining seconds according to etcd. To be safe, they are counted from before the keep-alive was
        /// sent.
        var seconds: UInt64 = 0
        var isNamed = false
        /// Whether another process has registered this controller's name.
        var isNameTaken = false
        var election: EtcdElectionRecord?
        /// The sequence number of the newest metadata mutation, as read from etcd's head key.
        var sequence: UInt64 = 0
        /// Why the keep-alive did not complete, or nil if it did.
        var failure: String?
    }

    private let gateway: EtcdGateway
    private let layout: EtcdLayout
    private let entry: EtcdControllerEntry
    private let seconds: UInt64
    private let worker: WorkerThread
    private let inbox: EtcdInbox<KeepAliveResult>
    private var beganAt = Instant.origin
    private var isNamed = false
    private var isClosed = false
    /// The etcd lease of this controller's previous process, or 0 if none is left. That process has exited, so the
    /// first keep-alive revokes the lease.
    private var earlier: UInt64

    public private(set) var isKeepAliveInFlight = false
    /// The session's etcd lease, or 0 while there is none.
    public private(set) var lease: UInt64 = 0
    /// The time until which the session's lease is certain not to expire. If this controller is elected, no other can
    /// be elected before then.
    public private(set) var validUntil = Instant.origin
    /// The create revision of etcd's election key while this session holds the key, and otherwise nil.
    public private(set) var electionRevision: UInt64?
    public private(set) var outage: String?
    public private(set) var isNameTaken = false
    /// The sequence number of the newest mutation that the session has seen.
    public private(set) var sequence: UInt64 = 0
    /// Whether the last keep-alive found etcd at an older mutation than was already known, which suggests a rollback.
    public private(set) var isBehind = false
    private var known: UInt64 = 0
    /// The number of consecutive keep-alive responses that arrived with less than half of the lease's lifetime left.
    private var lateBeats = 0
    /// Whether the lease may expire before the next renewal, because the last keep-alive response was late, as after an
    /// outage. False if the previous response was late too, because if etcd is always this slow, waiting for a timely
    /// renewal gains nothing.
    public var isNearlyOver: Bool { lateBeats == 1 }

    /// Creates a session whose lease lasts `seconds`. `earlierLease` is the previous process's lease, or 0. `wake` is
    /// called, on any thread, when `flush` has a result to process.
    public init(
        settings: EtcdSettings, entry: EtcdControllerEntry, seconds: UInt64, earlierLease: UInt64,
        wake: @escaping @Sendable () -> Void
    ) throws(DatabaseError) {
        var own = settings
        own.attemptTimeout = min(settings.attemptTimeout, .milliseconds(1_000))
        own.totalTimeout = .seconds(Int64(seconds))
        gateway = try EtcdGateway(own)
        layout = EtcdLayout(prefix: settings.prefix)
        self.entry = entry
        self.seconds = seconds
        earlier = earlierLease
        worker = try WorkerThread(name: "etcd-session")
        inbox = EtcdInbox(wake: wake)
    }

    /// Starts an asynchronous keep-alive, unless one is in flight. It obtains or renews the lease, registers the
    /// controller's name and reads the election key. With `campaigns`, it also claims the key if nobody holds it. Call
    /// it a few times per lease lifetime. `known` is the sequence number of the newest known mutation, for `isBehind`.
    public func keepAlive(now: Instant, known: UInt64, campaigns: Bool) {
        guard !isKeepAliveInFlight, !isClosed else { return }
        isKeepAliveInFlight = true
        self.known = known
        beganAt = now
        let (earlier, lease, isNamed) = (earlier, lease, isNamed)
        worker.submit { [gateway, layout, entry, seconds, inbox] in
            var beat = KeepAliveResult(lease: lease, isNamed: isNamed)
            do throws(EtcdFailure) {
                if earlier != 0 { try gateway.revoke(earlier) }
                try Self.carryOut(
                    &beat, gateway, layout, entry, seconds, campaigns: campaigns)
            } catch {
                beat.failure = error.message
            }
            inbox.post(beat)
        }
    }

    /// Applies the result of the last keep-alive.
    public func flush(now: Instant) {
        for beat in inbox.drain() {
            isKeepAliveInFlight = false
            if beat.failure == nil { earlier = 0 }
            outage = beat.failure
            lease = beat.lease
            isNamed = beat.isNamed
            isNameTaken = beat.isNameTaken
            if beat.seconds > 0 { validUntil = beganAt + .seconds(beat.seconds) }
            if lease == 0 { validUntil = .origin }
            sequence = max(sequence, beat.sequence)
            isBehind = beat.failure == nil && lease != 0 && beat.sequence < known
            guard beat.failure == nil else { continue }
            let isLate = validUntil < now + .milliseconds(seconds * 500)
            lateBeats = isLate ? lateBeats + 1 : 0
            electionRevision =
                beat.election.flatMap { $0.lease == lease && lease != 0 ? $0.createRevision : nil }
        }
    }

    /// Ends the session and revokes its lease in the background, so that other controllers need not wait for it to
    /// expire. Does nothing without a lease.
    public func release() {
        guard !isClosed, lease != 0 else { return }
        let ended = lease
        lease = 0
        electionRevision = nil
        validUntil = .origin
        isClosed = true
        worker.submit { [gateway] in try? gateway.revoke(ended, timeout: .seconds(1)) }
        // Close the gateway last, so that no earlier request continues after the end.
        worker.submit { [gateway] in gateway.close() }
    }

    /// Ends the worker thread. It aborts a running request unless the session was released.
    public func close() {
        if !isClosed { gateway.close() }
        isClosed = true
        worker.finish()
    }

    // MARK: The thread

    private static func carryOut(
        _ beat: inout KeepAliveResult, _ gateway: EtcdGateway, _ layout: EtcdLayout,
        _ entry: EtcdControllerEntry,
        _ seconds: UInt64, campaigns: Bool
    ) throws(EtcdFailure) {
        if beat.lease == 0 {
            (beat.lease, beat.seconds) = try gateway.grant(seconds: seconds)
            beat.isNamed = false
        } else {
            beat.seconds = try gateway.keepAlive(beat.lease)
            guard beat.seconds > 0 else {
                beat.lease = 0
                beat.isNamed = false
                return
            }
        }
        if !beat.isNamed {
            let key = layout.controller(entry.name)
            let response = try gateway.transact(
                EtcdTransaction(
                    comparisons: [.createRevision(key: key, 0)],
                    success: [.put(key: key, value: entry.encode(), lease: beat.lease)],
                    failure: [.get(key: key)]))
            beat.isNamed =
                response.succeeded || response.records.first?.first?.lease == beat.lease
            beat.isNameTaken = !beat.isNamed
        }
        let stands = campaigns && beat.isNamed
        let look: [EtcdOperation] = [.get(key: layout.head), .get(key: layout.election)]
        let response = try gateway.transact(
            EtcdTransaction(
                comparisons: [.createRevision(key: layout.election, 0)],
                success: stands
                    ? [
                        .get(key: layout.head),
                        .put(key: layout.election, value: entry.encode(), lease: beat.lease),
                    ] : look,
                failure: look))
        if let head = response.records.first?.first.flatMap({ try? EtcdHead($0.value) }) {
            beat.sequence = head.sequence
        }
        if response.succeeded {
            if stands {
                beat.election = EtcdElectionRecord(
                    entry: entry, createRevision: response.header.revision, lease: beat.lease)
            }
        } else {
            beat.election = response.records.dropFirst().first?.first.flatMap(
                EtcdElectionRecord.init)
        }
    }
}
