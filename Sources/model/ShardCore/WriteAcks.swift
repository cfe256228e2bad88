// Who has to have a write on its disk before the client is answered.

import KVBase

/// docs/develop/consistency.md says what each of them promises. Raw values are written: never renumber.
public enum WriteAcks: UInt8, Sendable, CaseIterable, CustomStringConvertible {
    case majority = 0
    /// The leader alone, as long as no other can exist. A majority follows; until then the write may be lost.
    case leader = 1
    /// All replicas that vote.
    case all = 2

    /// As people write it, in small letters or in capitals.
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
    /// Of a write.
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
    /// Who has to have it. A leader knows what became of a write that depends on the record before it once that is
    /// applied, and a majority has it then.
    public var acks: WriteAcks {
        let asked = flags.acks
        guard asked == .leader else { return asked }
        let isBlind = code == .put && flags.isDisjoint(with: [.conditional, .wantsPrevious])
        return isBlind ? .leader : .majority
    }

    /// How old the state may be that answers a read with `.stale`.
    public func ageMax() throws(DatabaseError) -> Nanoseconds {
        var reader = ByteReader(value)
        let age = Nanoseconds(try reader.readUInt64())
        try reader.expectEnd()
        return age
    }
}
