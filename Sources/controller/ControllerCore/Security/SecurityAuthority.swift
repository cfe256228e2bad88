import KVBase
import SecurityCore
import ShardCore

/// Stores changes to certificates, users and the security mode. Requests that arrive during a write are queued and
/// batched, because each depends on the stored result of earlier ones.
struct SecurityAuthority: Sendable {
    enum Work: Sendable {
        case certify(CertificateRequest)
        case asked(SecurityRequest)
        case step(Security.Step)
        /// Stores a security state that daemons already use, if the metadata has none.
        case found(SecurityState)
        case shown([CertificateHolder])
        case tidy
    }

    private typealias Outcome = (
        request: RequestID, result: Result<CertificateGrant?, DatabaseError>
    )

    /// A refused request for a certificate under a name that a daemon with a different key already holds.
    private struct Rival: Sendable {
        var identity: Identity
        var address: String
        var at: Instant
    }

    private var waiting: [(request: RequestID?, work: Work)] = []
    /// The states being stored, in order, each with the responses to send once it is durable.
    private var storing: [(next: Security, answers: [Outcome])] = []
    private(set) var members: [SecurityMember] = []
    private var recentRivals: [Rival] = []
    /// Since when all daemons have been ready for the next step of the switch to TLS or of a CA rotation.
    private var readySince: Instant?
    /// Since when this controller has seen a CA rotation in progress.
    private var exchangeSince: Instant?
    private var tidyAt: Instant = .origin

    /// The IDs of the security requests that are queued or being stored, and have not been answered yet.
    var requests: [RequestID] {
        waiting.compactMap(\.request) + storing.flatMap(\.answers).map(\.request)
    }

    /// The durable state.
    private(set) var security: Security

    init(_ durable: DurableState) { security = durable.security }

    /// Adopts the state with which a cluster is created, and returns the changes for its first transaction.
    mutating func adoptInitial(_ state: SecurityState) -> [MetadataChange] {
        security.adopt(state)
        return security.takeChanges()
    }

    /// How long all daemons must be ready before the next step, so that each has written the current state to disk.
    private static let settling = Nanoseconds.seconds(5)
    /// How long a newly active controller takes no automatic step, so that all daemons can reconnect first.
    private static let securityGrace = Nanoseconds.seconds(10)
    private static let tidyInterval = Nanoseconds.seconds(3_600)
    /// How long a refused request for a certificate under another daemon's name is remembered. A live requester retries
    /// every minute.
    private static let rivalMemory = Nanoseconds.seconds(180)
    private static let rivalsMax = 100
    // MARK: What operators see

    /// How long a CA rotation may take before it counts as overdue. Daemons normally renew their certificates within
    /// minutes.
    private static let exchangePatience = Nanoseconds.seconds(600)

    func isCARotationOverdue(now: Instant) -> Bool {
        exchangeSince.map { now - $0 > Self.exchangePatience } ?? false
    }

    /// Returns the daemon names for which a certificate was recently refused because a different key holds the name,
    /// each with the requester's address.
    func rivals(now: Instant) -> [(identity: Identity, address: String)] {
        recentRivals.filter { now < $0.at + Self.rivalMemory }.map {
            ($0.identity, $0.address)
        }
    }

    // MARK: Requests

    mutating func handle(
        _ request: RequestID, _ work: Work, _ cluster: ClusterRecords, _ outbox: inout Outbox
    ) {
        guard outbox.isActive else {
            return outbox.emit(.securityResponse(request, .failure(.notActive)))
        }
        guard waiting.count < cluster.settings.requestsWaitingMax else {
            return outbox.emit(
                .securityResponse(
                    request,
                    .failure(
                        DatabaseError(.overloaded, "too many security requests are pending; retry"))
                ))
        }
        waiting.append((request, work))
        advance(cluster, &outbox)
    }

    /// Queues work that the controller starts by itself, so that no response is sent, and processes the queue if no
    /// write is in progress.
    private mutating func enqueue(_ work: Work, _ cluster: ClusterRecords, _ outbox: inout Outbox) {
        waiting.append((nil, work))
        advance(cluster, &outbox)
    }

    private mutating func advance(_ cluster: ClusterRecords, _ outbox: inout Outbox) {
        guard outbox.isActive, storing.isEmpty, !waiting.isEmpty else { return }
        let taken = exchange(&waiting, with: [])
        var next = security
        var responses: [Outcome] = []
        for (request, work) in taken {
            do throws(DatabaseError) {
                let grant = try carryOut(work, on: &next, cluster, &outbox)
                if let request { responses.append((request, .success(grant))) }
            } catch {
                if let request { responses.append((request, .failure(error))) }
                if case .asked(let asked) = work {
                    outbox.decide(
                        "refused \(asked.logDescription): \(error.message)",
                        event: .plain(.refused), isKeyless: true,
                        in: cluster)
                }
            }
        }
        let transaction = MetadataTransaction(changes: next.takeChanges())
        guard !transaction.changes.isEmpty else { return respond(responses, &outbox) }
        storing.append((next, responses))
        outbox.store(transaction, then: .security)
    }

    /// Revokes a removed node's certificates, and returns the metadata changes, which are empty if it has no unrevoked
    /// certificate. The caller must store them with the node's removal, so that a failover cannot leave the node's key
    /// valid.
    mutating func revoke(node name: String, _ cluster: ClusterRecords) -> [MetadataChange] {
        var next = storing.last?.next ?? security
        let identity = Identity(.node, name)
        guard next.certificate(of: identity)?.isRevoked == false else { return [] }
        next.revoke(identity, at: cluster.wallClock(cluster.now))
        let changes = next.takeChanges()
        storing.append((next, []))
        return changes
    }

    mutating func didStore(_ cluster: ClusterRecords, _ outbox: inout Outbox) {
        let (next, responses) = storing.removeFirst()
        let before = security.state.number
        security = next
        // Publish the new state before responding.
        if next.state.number != before { outbox.emit(.security(next.state)) }
        respond(responses, &outbox)
        advance(cluster, &outbox)
    }

    private func respond(_ responses: [Outcome], _ outbox: inout Outbox) {
        for (request, result) in responses { outbox.emit(.securityResponse(request, result)) }
    }

    // MARK: Carrying out work

    private mutating func carryOut(
        _ work: Work, on next: inout Security, _ cluster: ClusterRecords, _ outbox: inout Outbox
    ) throws(DatabaseError) -> CertificateGrant? {
        let clock = cluster.wallClock(cluster.now)
        guard clock != 0 else {
            throw DatabaseError(.unavailable, "the controller has just started; retry")
        }
        switch work {
        case .certify(let request):
            return try certify(request, on: &next, at: clock, cluster, &outbox)
        case .asked(let request):
            try next.carryOut(request, members, at: clock)
            if let text = Self.describe(request, next.state) {
                outbox.decide(text, event: .plain(.securityChanged), in: cluster)
            }
        case .step(let step):
            guard next.step(for: members, at: clock) == step else { return nil }
            try next.apply(step)
            outbox.decide(Self.describe(step), event: .plain(.securityChanged), in: cluster)
        case .found(let state):
            guard next.state.number == 0 else { return nil }
            next.adopt(state)
            outbox.decide(
                "adopted the security state reported by the daemons: the mode is "
                    + "\(state.mode.name)", event: .plain(.securityChanged), in: cluster)
        case .shown(let holders):
            for holder in holders {
                next.record(
                    holder,
                    isAdmittedNode: cluster.nodes.named(holder.identity.name)?.connection != nil)
            }
        case .tidy: next.tidy(at: clock)
        }
        return nil
    }

    private mutating func certify(
        _ request: CertificateRequest, on next: inout Security, at clock: UInt64,
        _ cluster: ClusterRecords, _ outbox: inout Outbox
    ) throws(DatabaseError) -> CertificateGrant {
        let identity = request.identity
        let isRival = next.isRival(request)
        let before = next.certificate(of: identity)
        do throws(DatabaseError) {
            let grant = try next.admit(request, isKnown: try isKnown(identity, cluster), at: clock)
            recentRivals.removeAll {
                $0.identity == identity && $0.address == request.address
            }
            // Log only new keys and readmissions, not renewals or user logins.
            if identity.kind != .user, before?.key != request.key || before?.isRevoked == true {
                outbox.decide(
                    "\(identity) got a certificate: \(request.logDescription)"
                        + (isRival ? "; the previous holder's certificate is revoked" : ""),
                    event: .plain(.certificateIssued),
                    nodes: cluster.nodes.named(identity.name).map { [$0.record.id] } ?? [],
                    in: cluster)
            }
            return grant
        } catch {
            if isRival, error.code == .refused { logRefusal(request, error, cluster, &outbox) }
            throw error
        }
    }

    private func isKnown(_ identity: Identity, _ cluster: ClusterRecords) throws(DatabaseError)
        -> Bool
    {
        switch identity.kind {
        case .node: return cluster.nodes.named(identity.name) != nil
        case .controller:
            guard !cluster.otherDaemons.isEmpty else {
                throw DatabaseError(
                    .unavailable, "this controller has just taken over; retry in a second")
            }
            return cluster.otherDaemons.contains {
                $0.kind == .controller && $0.name == identity.name
            }
        case .router, .user: return false
        }
    }

    /// Remembers and logs a refused request for another daemon's name. Repeats from the same address are not logged,
    /// because the requester keeps retrying.
    private mutating func logRefusal(
        _ request: CertificateRequest, _ error: DatabaseError, _ cluster: ClusterRecords,
        _ outbox: inout Outbox
    ) {
        recentRivals.removeAll { cluster.now >= $0.at + Self.rivalMemory }
        let rival = Rival(
            identity: request.identity, address: request.address, at: cluster.now)
        if let known = recentRivals.firstIndex(where: {
            $0.identity == rival.identity && $0.address == rival.address
        }) {
            recentRivals[known] = rival
        } else if recentRivals.count < Self.rivalsMax {
            recentRivals.append(rival)
            outbox.decide(
                "refused \(request.identity) at \(request.address): \(error.message)",
                event: .plain(.refused), isKeyless: true, in: cluster)
        }
    }

    // MARK: Automatic steps

    /// Records the daemons' security status, and advances the switch to TLS or a CA rotation once all are ready.
    mutating func observe(
        _ members: [SecurityMember], _ cluster: ClusterRecords, _ outbox: inout Outbox
    ) {
        let now = cluster.now
        self.members = members
        advance(cluster, &outbox)
        guard outbox.isActive, storing.isEmpty,
            cluster.clock != nil
        else { return }
        if now >= tidyAt {
            tidyAt = now + Self.tidyInterval
            enqueue(.tidy, cluster, &outbox)
        }
        let isExchanging = security.state.authorities.contains { $0.phase != .signing }
        exchangeSince = isExchanging ? exchangeSince ?? now : nil
        let shown = members.compactMap(\.shown)
        if !shown.isEmpty { enqueue(.shown(shown), cluster, &outbox) }
        guard let step = security.step(for: members, at: cluster.wallClock(now)) else {
            readySince = nil
            return
        }
        let since = readySince ?? now
        readySince = since
        guard now - since >= Self.settling, now - cluster.activeSince >= Self.securityGrace else {
            return
        }
        readySince = nil
        enqueue(.step(step), cluster, &outbox)
    }

    /// Stores a security state that daemons use, if the metadata has none. A state with the number 1 comes from a
    /// controller's settings, and is adopted only in a new cluster, because it could lock out nodes that have no
    /// certificate.
    mutating func found(
        with state: SecurityState, _ cluster: ClusterRecords, _ outbox: inout Outbox
    ) {
        guard outbox.isActive, security.state.number == 0,
            state.number > 1 || cluster.nodes.isEmpty
        else { return }
        enqueue(.found(state), cluster, &outbox)
    }

    // MARK: Words for the decision log

    private static func describe(_ step: Security.Step) -> String {
        switch step {
        case .dialSecurely: "daemons now connect to each other over TLS: all of them accept it"
        case .sign: "the new CA now signs certificates: every daemon trusts it"
        case .drop: "the previous CA is no longer trusted: none of its certificates is in use"
        }
    }

    /// Describes the request for the decision log.
    private static func describe(_ request: SecurityRequest, _ state: SecurityState) -> String? {
        let byOperator = ": \(OperationRecord.operatorReason)"
        return switch request {
        case .accept: "authenticated and unauthenticated connections are accepted" + byOperator
        case .require: "unauthenticated connections are refused" + byOperator
        case .open: "authentication is disabled" + byOperator
        case .issue(let grant):
            "created a join token for one \(grant.kind.rawValue)"
                + (grant.name.map { ", \($0)" } ?? "") + byOperator
        case .withdraw(let number): "join token \(hex(number)) is revoked" + byOperator
        case .revoke(let identity): "the certificates of \(identity) are revoked" + byOperator
        case .inherit: "the revocations of a lost cluster were restored" + byOperator
        case .exchange(let authority, _):
            "started the rotation to CA \(authority.number)" + byOperator
        case .endExchange: "the previous CA is no longer trusted" + byOperator
        case .change(let name, let change):
            "user \(name) was \(change.isNew ? "created" : "changed")" + byOperator
        case .removeUser(let name): "user \(name) was removed" + byOperator
        }
    }
}

extension Security {
    /// Returns the changes that store `state` in metadata without a security state. They are empty if security was never
    /// enabled in `state`.
    public static func changes(founding state: SecurityState) -> [MetadataChange] {
        var security = Security()
        if state.number > 0 { security.adopt(state) }
        return security.takeChanges()
    }
}

extension CertificateRequest {
    /// Describes how the certificate was obtained.
    fileprivate var logDescription: String {
        switch proof {
        case .token(let number, _): "by join token \(hex(number))"
        case .password: "by password"
        case .renewal: "by renewal"
        case .membership: "as an existing cluster member"
        }
    }
}
