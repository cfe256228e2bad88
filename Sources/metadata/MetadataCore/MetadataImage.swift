import KVBase
import ReplicationCore

/// The state machine of the metadata group. Two replicas that applied the same entries hold equal
/// images, except for the deadlines of leases and the history for watches, which are each replica's own.
public struct MetadataImage: Sendable {
    /// The position of the last applied log entry.
    public internal(set) var position: LogPosition
    /// The Raft membership as of `position`.
    public internal(set) var membership: Membership
    public internal(set) var roster: ControllerRoster
    public internal(set) var state: RevisionedState

    public init(
        position: LogPosition = LogPosition(), membership: Membership = .empty,
        roster: ControllerRoster = ControllerRoster(), state: RevisionedState = RevisionedState()
    ) {
        self.position = position
        self.membership = membership
        self.roster = roster
        self.state = state
    }

    /// Creates the first image of a metadata group whose only voter is the controller `founder`. `state` is its initial
    /// metadata, which may come from an earlier store. `replica` is the founder's ID, and later members get the
    /// following IDs.
    public init(
        founder: String, address: String, state: RevisionedState, replica: ReplicaID = ReplicaID(1)
    ) {
        let first = Member(replica: replica, node: NodeID(replica.rawValue))
        self.init(
            position: LogPosition(index: LogIndex(1), term: Term(1)),
            membership: Membership(voters: [first]),
            roster: ControllerRoster(founder: founder, address: address, replica: replica),
            state: state)
    }

    /// Adds another initial member to a new group, and returns its replica ID.
    public mutating func admit(name: String, address: String) throws(DatabaseError) -> ReplicaID {
        try roster.admit(name: name, address: address)
    }

    /// Returns this image with `voters` as its Raft membership, all marked as joined, for a new group.
    public func with(voters: [Member]) -> MetadataImage {
        var image = self
        image.membership = Membership(voters: voters)
        for voter in voters { _ = image.roster.update(voter.replica) { $0.isJoined = true } }
        return image
    }

    /// Encodes the position, the membership, the roster and the state, in this order.
    public func encode(into writer: inout ByteWriter) {
        writer.write(position.index)
        writer.write(position.term)
        membership.encode(into: &writer)
        roster.encode(into: &writer)
        state.encode(into: &writer)
    }

    /// Decodes an image. Each lease gets its full TTL again, counted from `now`.
    public init(from reader: inout ByteReader, now: Instant) throws(DatabaseError) {
        position = LogPosition(index: try reader.read(), term: try reader.read())
        membership = try Membership(from: &reader)
        roster = try ControllerRoster(from: &reader)
        state = try RevisionedState(from: &reader, now: now)
    }

    /// Applies a command. Returns its result and, if any record changed, the event for watchers.
    mutating func apply(_ command: MetadataCommand, now: Instant) -> (
        Result<MetadataResponse, MetadataError>, MetadataEvent?
    ) {
        switch command {
        // The record of a migration to etcd is this store's last mutation.
        case .transaction, .grantLease, .endLease:
            if state.hasLeft(.embedded) { return (.failure(.failed(Self.moved)), nil) }
        default: break
        }
        switch command {
        case .transaction(let transaction):
            if let objection = state.objection(to: transaction) {
                return (.failure(objection), nil)
            }
            var event: MetadataEvent?
            if !transaction.changes.isEmpty {
                event = state.apply(.changes(transaction.changes), now: now)
            }
            return (.success(.revision(state.revision)), event)
        case .grantLease(let ttl):
            let id = LeaseID(state.leaseHighest.rawValue + 1)
            state.apply(.leaseGranted(id, ttl: ttl), now: now)
            return (.success(.lease(id)), nil)
        case .endLease(let lease):
            guard state.hasLease(lease) else { return (.failure(.leaseNotFound(lease)), nil) }
            return (.success(.done), state.apply(.leaseEnded(lease), now: now))
        case .admit(let name, let address):
            do throws(DatabaseError) {
                return (.success(.replica(try roster.admit(name: name, address: address))), nil)
            } catch {
                return (.failure(.failed(error)), nil)
            }
        case .joined(let replica): return (change(replica) { $0.isJoined = true }, nil)
        case .moved(let replica, let address):
            return (change(replica) { $0.address = address }, nil)
        case .dismiss(let replica): return (change(replica) { $0.isLeaving = true }, nil)
        case .forget(let replica):
            roster.remove(replica)
            return (.success(.done), nil)
        }
    }

    private static let moved = DatabaseError(
        .unavailable, "the metadata was moved to etcd: the embedded store is read-only")

    private mutating func change(
        _ replica: ReplicaID, _ body: (inout ControllerMember) -> Void
    ) -> Result<MetadataResponse, MetadataError> {
        guard roster.update(replica, body) else {
            return .failure(
                .failed(
                    DatabaseError(.refused, "there is no controller with replica ID \(replica)")))
        }
        return .success(.done)
    }
}
