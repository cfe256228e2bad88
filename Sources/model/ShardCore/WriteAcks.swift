import KVBase

/// Which replicas must have a write before it is acknowledged; see docs/develop/consistency.md. The
/// raw values are stored, so they must never change.
public enum WriteAcks: UInt8, Sendable, CaseIterable, CustomStringConvertible {
    case majority = 0
    /// Only the leader must have the write, provided that its lease excludes any other leader. The write may be lost
    /// until a majority has it.
    case leader = 1
    /// All replicas that vote.
    case all = 2

    /// Parses the name in lower or upper case.
    public init?(name: String) {
        guard let known = Self.allCases.first(where: { $0.description == name.lowercased() })
        else { return nil }
        self = known
    }

    public var description: String {
        switch self {
        case .majority: "majority"
        case .leader: "leader"
        case .all: "all"
        }
    }
}

extension OperationFlags {
    /// The acknowledgement level that these flags request for a write.
    public var acks: WriteAcks {
        contains(.acksAll) ? .all : contains(.acksLeader) ? .leader : .majority
    }

    public init(_ acks: WriteAcks) {
        switch acks {
        case .majority: self = []
        case .leader: self = .acksLeader
        case .all: self = .acksAll
        }
    }
}

extension ClientOperation {
    /// The acknowledgement level that applies to this write. A request for `.leader` becomes `.majority` unless the
    /// write is a put that does not depend on the previous record. The outcome of other writes is known only once they
    /// are applied, when a majority has them.
    public var acks: WriteAcks {
        let asked = flags.acks
        guard asked == .leader else { return asked }
        let isBlind = code == .put && flags.isDisjoint(with: [.conditional, .wantsPrevious])
        return isBlind ? .leader : .majority
    }

    /// Returns the maximum age of the state from which a `.stale` read may be served.
    public func ageMax() throws(DatabaseError) -> Nanoseconds {
        var reader = ByteReader(value)
        let age = Nanoseconds(try reader.readUInt64())
        try reader.expectEnd()
        return age
    }
}
