import KVBase

/// The active controller's state machine for moving the metadata between the embedded store and etcd. The caller
/// performs its effects. See docs/internals/metadata-move.md.
public struct MetadataMigration {
    public enum Phase: String, Sendable {
        /// Every reachable controller tests whether it can use the target backend. Nothing has changed yet.
        case check
        /// The active controller suspends its work but keeps its leadership, so that the metadata cannot change.
        case freeze
        /// The metadata, with the record of this migration (the marker), is staged and verified in the target backend.
        /// The backup catches up.
        case copy
        /// The record of this migration (the marker) is written as the old backend's last mutation, which commits it.
        case mark
    }

    public struct Target: Sendable {
        public let backend: MetadataBackendKind
        /// The endpoints of etcd, whether it is the source or the target.
        public let endpoints: [String]
        public let prefix: String

        public init(_ backend: MetadataBackendKind, endpoints: [String], prefix: String) {
            (self.backend, self.endpoints, self.prefix) = (backend, endpoints, prefix)
        }
    }

    public struct Participant: Hashable, Sendable {
        public let name: String
        public let address: String
        /// Whether the old backend considers the controller reachable.
        public let isReachable: Bool

        public init(name: String, address: String, isReachable: Bool = true) {
            (self.name, self.address, self.isReachable) = (name, address, isReachable)
        }
    }

    public enum Event: Sendable {
        case check(peers: [Participant], backupProblem: String?)
        /// A controller has tested the target backend. On success, the result is the controller's name as it reports
        /// it.
        case checked(Participant, Result<String, DatabaseError>)
        case begin(isActive: Bool, leadership: UInt64?)
        case leadershipChanged(UInt64?)
        /// The frozen state was read. `wallClock` is in milliseconds since 1970.
        case read(RevisionedState, wallClock: UInt64)
        case copiedToEtcd
        case digested(String)
        case prepared(Participant, Result<(records: Int, digest: String), DatabaseError>)
        /// The metadata backup was polled. `obstacle` says why it has not caught up, and is nil if it has or if there
        /// is no backup.
        case backupPolled(obstacle: String?)
        case committed
        /// An effect failed, and has no event of its own to report the error.
        case failed(DatabaseError)
    }

    public enum Effect {
        case checkTarget(Participant)
        /// Reports the result of the checks. After a success, `.begin` starts the migration.
        case reportCheck(Result<Void, DatabaseError>)
        case freeze(reason: DatabaseError)
        /// Revokes the leases and reads the state. The read must be ordered after the revocations and all earlier
        /// mutations.
        case read(afterRevoking: [LeaseID])
        case copyToEtcd(RevisionedState, MetadataMove)
        case digest(RevisionedState, MetadataMove)
        /// Has a controller build its embedded replica, without using it yet, from its local copy of the metadata in
        /// etcd plus `marker`, the changes that record the migration.
        case prepare(Participant, MetadataMove, marker: [MetadataChange])
        case pollBackup(before: Revision, delay: Nanoseconds)
        case commitToEmbedded(MetadataTransaction, MetadataMove)
        case commitToEtcd([MetadataRecord], MetadataMove)
        case follow(MetadataMove)
        /// Abandons the migration, and resumes on the old backend. If the migration was committed despite the error,
        /// the controller finds its record there.
        case abort(DatabaseError)
    }

    /// Builds the transaction that adds the migration's record to the given metadata state. It must be a pure function.
    public typealias MarkerBuilder =
        (RevisionedState, MetadataMove) throws(DatabaseError) -> MetadataTransaction

    private struct Marker {
        let move: MetadataMove
        let transaction: MetadataTransaction
        let records: [MetadataRecord]
    }

    private static let backupTimeout = Nanoseconds.seconds(5)
    private static let backupPollInterval = Nanoseconds.milliseconds(20)

    public let id: UInt64
    public let target: Target
    public let own: Participant
    public private(set) var phase = Phase.check
    public private(set) var failure: DatabaseError?
    /// The number of records to copy, which is 0 before the copy phase.
    public private(set) var records = 0
    /// The progress of a migration to the embedded store, in records: `records` times the fraction of controllers that
    /// have verified their copy.
    public private(set) var recordsPrepared = 0
    /// The names of the controllers that were down during the check, and do not take part in the migration.
    public private(set) var absent: [String] = []

    private let cluster: UInt64
    private let caller: String
    private let buildMarker: MarkerBuilder
    private var peers: [Participant] = []
    private var objections: [String] = []
    private var pendingReplies = 0
    /// Identifies this controller's leadership at the freeze. If it changes, another controller may have been active.
    private var leadership: UInt64?
    private var marker: Marker?
    private var digest: String?
    private var backupAwaitedSince: Instant?

    public init(
        id: UInt64, target: Target, cluster: UInt64, own: Participant, caller: String,
        buildMarker: @escaping MarkerBuilder
    ) {
        self.id = id
        self.target = target
        self.cluster = cluster
        self.own = own
        self.caller = caller
        self.buildMarker = buildMarker
    }

    /// This controller, followed by the other controllers that passed the check, sorted by name.
    public var participants: [Participant] { [own] + peers }

    public mutating func step(_ event: Event, now: Instant) -> [Effect] {
        guard failure == nil else { return [] }
        do throws(DatabaseError) {
            return try handle(event, now: now)
        } catch {
            failure = error
            return [.abort(error)]
        }
    }

    private mutating func handle(_ event: Event, now: Instant) throws(DatabaseError) -> [Effect] {
        switch event {
        case .check(let peers, let backupProblem):
            return check([own] + peers, backupProblem: backupProblem)
        case .checked(let participant, let result):
            recordCheck(of: participant, result)
            return pendingReplies == 0 ? [.reportCheck(concludeCheck())] : []
        case .begin(let isActive, let current):
            guard isActive else {
                throw DatabaseError(.notLeader, "this controller is no longer active")
            }
            (phase, leadership) = (.freeze, current)
            let reason = "the metadata is being moved to \(target.backend)"
            return [.freeze(reason: DatabaseError(.unavailable, reason)), .read(afterRevoking: [])]
        case .leadershipChanged(let current):
            guard phase != .check, current != leadership else { return [] }
            throw DatabaseError(.unavailable, "migration aborted: another controller may be active")
        case .read(let state, let wallClock):
            guard state.leases.isEmpty else {
                return [.read(afterRevoking: state.leases.map(\.id))]
            }
            return [try copy(state, wallClock: wallClock, now: now)]
        case .copiedToEtcd:
            return [pollBackup(delay: .zero)]
        case .digested(let expected):
            (digest, pendingReplies) = (expected, participants.count)
            return participants.map {
                .prepare($0, staged.move, marker: staged.transaction.changes)
            }
        case .prepared(let participant, let result):
            try verifyCopy(on: participant.name, result)
            return pendingReplies == 0 ? [pollBackup(delay: .zero)] : []
        case .backupPolled(let obstacle?):
            let since = backupAwaitedSince ?? now
            backupAwaitedSince = since
            guard now - since < Self.backupTimeout else { throw DatabaseError(.refused, obstacle) }
            return [pollBackup(delay: Self.backupPollInterval)]
        case .backupPolled(nil):
            phase = .mark
            return target.backend == .etcd
                ? [.commitToEmbedded(staged.transaction, staged.move)]
                : [.commitToEtcd(staged.records, staged.move)]
        case .committed:
            return [.follow(staged.move)]
        case .failed(let error):
            throw error
        }
    }

    // MARK: Check

    private mutating func check(_ all: [Participant], backupProblem: String?) -> [Effect] {
        if let backupProblem {
            objections.append(
                "\(backupProblem); fix it first, because it cannot get the missing revisions after the migration"
            )
        }
        pendingReplies = all.count
        return all.map(Effect.checkTarget)
    }

    private mutating func recordCheck(
        of other: Participant, _ result: Result<String, DatabaseError>
    ) {
        pendingReplies -= 1
        switch result {
        case .success(let name) where name != other.name:
            objections.append("\(other.address) is \(name), not \(other.name)")
        case .success:
            if other != own { peers.append(other) }
        case .failure(let error) where error.code != .unavailable || other == own:
            objections.append("\(other.name): \(error.message)")
        case .failure where !other.isReachable:
            absent.append(other.name)
        case .failure(let error):
            objections.append(
                "\(other.name): \(error.message): start it, or wait until kvctl controller list shows it "
                    + (target.backend == .etcd ? "as not reachable" : "no more"))
        }
    }

    private mutating func concludeCheck() -> Result<Void, DatabaseError> {
        peers.sort { $0.name < $1.name }
        if target.backend == .embedded, participants.count > ControllerRoster.membersMax {
            objections.append(
                "the embedded metadata store supports at most \(ControllerRoster.membersMax) "
                    + "controllers, but \(participants.count) are running: stop some first")
        }
        if objections.isEmpty { return .success(()) }
        let reasons = objections.sorted().joined(separator: "; ")
        return .failure(DatabaseError(.refused, "nothing is moved: " + reasons))
    }

    // MARK: Copy

    private var staged: Marker {
        guard let marker else { preconditionFailure("the migration has not read the metadata yet") }
        return marker
    }

    private mutating func copy(
        _ state: RevisionedState, wallClock: UInt64, now: Instant
    ) throws(DatabaseError) -> Effect {
        // Counting from the clock's seconds keeps the replica IDs above those of any earlier group.
        let first = UInt32(truncatingIfNeeded: wallClock / 1_000)
        let members = participants.enumerated().map { index, member in
            MetadataMove.Member(
                replica: ReplicaID(first + UInt32(index)), name: member.name,
                address: member.address)
        }
        let move = MetadataMove(
            id: id, to: target.backend, revision: state.revision.next(), cluster: cluster,
            at: wallClock, caller: caller, endpoints: target.endpoints, prefix: target.prefix,
            members: target.backend == .embedded ? members : [])
        let transaction = try buildMarker(state, move)
        var marked = state
        marked.apply(.changes(transaction.changes), now: now)
        precondition(marked.revision == move.revision)
        marker = Marker(
            move: move, transaction: transaction,
            records: transaction.changes.compactMap { marked.get($0.key) })
        (phase, records) = (.copy, marked.records.count)
        return target.backend == .etcd ? .copyToEtcd(marked, move) : .digest(marked, move)
    }

    private mutating func verifyCopy(
        on name: String, _ result: Result<(records: Int, digest: String), DatabaseError>
    ) throws(DatabaseError) {
        switch result {
        case .failure(let error):
            throw DatabaseError(.refused, "\(name) has no copy of the metadata: \(error.message)")
        case .success(let copy) where copy.digest != digest:
            throw DatabaseError(
                .storageFailed,
                "the metadata copy on \(name) differs: \(copy.records) records, expected \(records)"
            )
        case .success:
            pendingReplies -= 1
            recordsPrepared += records / participants.count
        }
    }

    /// Returns the effect that checks, after `delay`, whether the metadata backup has all revisions before the
    /// migration. The backup must get them before the migration commits, because the new backend's history starts at
    /// the migration's record.
    private func pollBackup(delay: Nanoseconds) -> Effect {
        .pollBackup(before: staged.move.revision, delay: delay)
    }
}
