import KVBase

/// One replica of a group and the node that hosts it.
public struct Member: Hashable, Sendable {
    public var replica: ReplicaID
    public var node: NodeID

    public init(replica: ReplicaID, node: NodeID) {
        self.replica = replica
        self.node = node
    }
}

/// The replicas of a group. While `outgoing` is not empty the group is in joint consensus:
/// elections and commits need a majority of `voters` and one of `outgoing`.
///
/// Invariants: each list is sorted by replica id without repetition; a learner is in neither voter
/// list; a node appears with at most one replica in the whole group.
public struct Membership: Hashable, Sendable, ByteCodable {
    public var voters: [Member]
    public var outgoing: [Member]
    public var learners: [Member]

    public init(voters: [Member], outgoing: [Member] = [], learners: [Member] = []) {
        self.voters = voters.sorted { $0.replica < $1.replica }
        self.outgoing = outgoing.sorted { $0.replica < $1.replica }
        self.learners = learners.sorted { $0.replica < $1.replica }
    }

    public static let empty = Membership(voters: [])

    public var isJoint: Bool { !outgoing.isEmpty }

    /// All voters, outgoing voters and learners without duplicates, in order of replica id.
    public var all: [Member] {
        var members = voters
        for member in outgoing where !members.contains(member) { members.append(member) }
        for member in learners where !members.contains(member) { members.append(member) }
        return members.sorted { $0.replica < $1.replica }
    }

    public func isVoter(_ replica: ReplicaID) -> Bool {
        voters.contains { $0.replica == replica } || outgoing.contains { $0.replica == replica }
    }

    public func contains(_ replica: ReplicaID) -> Bool {
        isVoter(replica) || learners.contains { $0.replica == replica }
    }

    public func node(of replica: ReplicaID) -> NodeID? {
        // This runs for every message, so it avoids building the list `all`.
        let matches = { (member: Member) in member.replica == replica }
        let member =
            voters.first(where: matches) ?? outgoing.first(where: matches)
            ?? learners.first(where: matches)
        return member?.node
    }
}

extension Membership {
    /// The most members in each list of a decoded membership.
    static let membersMax = 64

    public func encode(into writer: inout ByteWriter) {
        for list in [voters, outgoing, learners] {
            writer.write(list: list) { writer, member in
                writer.write(member.replica)
                writer.write(member.node)
            }
        }
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        func members(_ reader: inout ByteReader) throws(DatabaseError) -> [Member] {
            let list = try reader.readList(elementBytesMin: 8) { (reader) throws(DatabaseError) in
                Member(replica: try reader.read(), node: try reader.read())
            }
            guard list.count <= Self.membersMax else {
                throw DatabaseError(.malformed, "invalid group size: \(list.count) members")
            }
            return list
        }
        self.init(
            voters: try members(&reader), outgoing: try members(&reader),
            learners: try members(&reader))
    }
}

/// A change of membership that an operator or the controller asks for, one at a time per group (Ongaro 2014, 4.3).
public enum MembershipChange: Hashable, Sendable {
    /// Adds a replica that receives the log but does not vote.
    case addLearner(Member)
    /// Removes a learner that is not to become a voter after all.
    case removeLearner(ReplicaID)
    /// Makes these the voters, by joint consensus: one entry enters the joint configuration, a
    /// second, proposed by the leader itself once the first is committed, leaves it.
    case replaceVoters([Member])
}
