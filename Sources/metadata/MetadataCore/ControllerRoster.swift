import KVBase

/// One controller of the metadata group, which may be a voter or a learner.
public struct ControllerMember: Hashable, Sendable {
    /// The replica ID. It is never reused, so a controller that lost its disk returns as a new replica.
    public var replica: ReplicaID
    /// The controller's name, which is unique among the members.
    public var name: String
    /// The `host:port` at which the other controllers reach this one.
    public var address: String
    /// Whether the controller has stored its replica ID on disk. From then on, the ID is never given to a controller
    /// with an empty data directory.
    public var isJoined: Bool
    /// Whether the controller is being removed from the group.
    public var isLeaving: Bool

    public init(
        replica: ReplicaID, name: String, address: String, isJoined: Bool = false,
        isLeaving: Bool = false
    ) {
        self.replica = replica
        self.name = name
        self.address = address
        self.isJoined = isJoined
        self.isLeaving = isLeaving
    }
}

/// The replicated list of controllers with their names and addresses, sorted by replica ID, and the highest replica ID
/// issued so far.
public struct ControllerRoster: Hashable, Sendable {
    /// The most controllers that a cluster may have.
    public static let membersMax = 5

    public private(set) var members: [ControllerMember] = []
    public private(set) var highest: ReplicaID = .none

    public init() {}

    public subscript(replica: ReplicaID) -> ControllerMember? {
        members.first { $0.replica == replica }
    }

    public func member(named name: String) -> ControllerMember? {
        members.first { $0.name == name }
    }

    /// Adds a controller and returns its new replica ID, or returns the ID of the member with the same name and
    /// address. Throws `.refused` if the name or address is otherwise taken, or the roster is full.
    public mutating func admit(name: String, address: String) throws(DatabaseError) -> ReplicaID {
        if let known = member(named: name) {
            guard known.address == address, !known.isLeaving else {
                throw DatabaseError(
                    .refused,
                    "a controller named \(name) is a member at \(known.address)"
                        + "; to replace it: \(Shell.kvctl("controller remove", name)), then add it again"
                )
            }
            return known.replica
        }
        if let other = members.first(where: { $0.address == address }) {
            throw DatabaseError(
                .refused, "the address \(address) is already used by controller \(other.name)")
        }
        guard members.count(where: { !$0.isLeaving }) < Self.membersMax else {
            throw DatabaseError(
                .refused,
                "a cluster can have at most \(Self.membersMax) controllers; remove one first")
        }
        highest = ReplicaID(highest.rawValue + 1)
        members.append(ControllerMember(replica: highest, name: name, address: address))
        return highest
    }

    mutating func update(_ replica: ReplicaID, _ body: (inout ControllerMember) -> Void) -> Bool {
        guard let index = members.firstIndex(where: { $0.replica == replica }) else {
            return false
        }
        body(&members[index])
        return true
    }

    mutating func remove(_ replica: ReplicaID) { members.removeAll { $0.replica == replica } }

    public func encode(into writer: inout ByteWriter) {
        writer.write(highest)
        writer.write(list: members) { writer, member in
            writer.write(member.replica)
            writer.write(member.name)
            writer.write(member.address)
            writer.write(member.isJoined)
            writer.write(member.isLeaving)
        }
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        highest = try reader.read()
        members = try reader.readList(elementBytesMin: 14) { (reader) throws(DatabaseError) in
            ControllerMember(
                replica: try reader.read(), name: try reader.readString(),
                address: try reader.readString(), isJoined: try reader.readBool(),
                isLeaving: try reader.readBool())
        }
    }
}

extension ControllerRoster {
    /// Creates the roster of a new metadata group, whose only member is the controller named `founder`.
    public init(founder: String, address: String, replica: ReplicaID) {
        members = [
            ControllerMember(replica: replica, name: founder, address: address, isJoined: true)
        ]
        highest = replica
    }
}
