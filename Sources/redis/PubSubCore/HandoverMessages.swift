// What routers and hubs exchange from format version 7, so that subscriptions outlive a hub. Tags are on the wire:
// never renumber.

import KVBase

/// Names one run of a router, across connections and hubs.
public typealias MemberID = UInt64
/// Names the time for which one node is the hub in one `HubSeat`. It is random, and zero means none.
public typealias TenureID = UInt64

/// What makes a node the hub: it leads a group in this term, and the group owns the first shard at this epoch.
public struct HubSeat: Hashable, Sendable, ByteCodable {
    public let term: HubTerm
    public let shard: ShardID
    public let epoch: Epoch

    public init(term: HubTerm, shard: ShardID, epoch: Epoch) {
        (self.term, self.shard, self.epoch) = (term, shard, epoch)
    }

    /// The only seat that can follow this one with no other in between.
    var next: HubSeat {
        HubSeat(
            term: HubTerm(group: term.group, term: Term(term.term.rawValue &+ 1)), shard: shard,
            epoch: epoch)
    }

    public func encode(into writer: inout ByteWriter) {
        term.encode(into: &writer)
        writer.write(shard)
        writer.write(epoch)
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        term = try HubTerm(from: &reader)
        shard = try reader.read()
        epoch = try reader.read()
    }
}

/// A member's evidence of what it has received from its last hub.
public struct HandoverReport: Hashable, Sendable, ByteCodable {
    /// The last tenure that the member joined.
    var tenure: TenureID = 0
    /// The member's lease was valid after the receiving tenure began. No tenure since `tenure` has then published.
    var hasLease = false
    /// The member has received all events of the tenure, up to its end.
    var isSealed = false
    /// The tenure's seat, if its node has said that it will never serve in that term again.
    var finalSeat: HubSeat?
    /// The member's position in the stream of messages that the hub sent to it.
    var position: UInt64 = 0
    /// The last roster that the member received.
    var roster: [MemberID] = []
    /// The positions that members must have reached to have all messages that the hub acknowledged to this one.
    var positions: [MemberID: UInt64] = [:]
    /// The hub has not responded to a message whose publisher had already been told of its success.
    var hasDoubt = false

    public func encode(into writer: inout ByteWriter) {
        writer.write(tenure)
        writer.write(hasLease)
        writer.write(isSealed)
        writer.write(optional: finalSeat)
        writer.write(position)
        writer.write(members: roster)
        writer.write(positions: positions)
        writer.write(hasDoubt)
    }
}

extension HandoverReport {
    public init(from reader: inout ByteReader) throws(DatabaseError) {
        tenure = try reader.readUInt64()
        hasLease = try reader.readBool()
        isSealed = try reader.readBool()
        finalSeat = try reader.readOptional(HubSeat.self)
        position = try reader.readUInt64()
        roster = try reader.readMembers()
        positions = try reader.readPositions()
        hasDoubt = try reader.readBool()
    }
}

/// The steps by which a router joins a hub, in their order.
public enum MemberStep: Hashable, Sendable {
    /// Drops the router's subscriptions at the hub, and asks for the tenure. Has no requests.
    case attach
    /// Registers subscriptions that the router has confirmed earlier. They receive nothing yet.
    case restore
    /// Asks to join, which the hub grants with `HubEvent.joined`. Has no requests.
    case resume(HandoverReport)
    /// The requests of clients. Without any, the batch only renews the lease and acknowledges the roster.
    case work
}

/// What a member adds to each batch.
public struct MemberHeader: Hashable, Sendable {
    let member: MemberID
    let tenure: TenureID
    /// The number of the last roster that the member has received in this tenure.
    let rosterNumber: UInt64
    let step: MemberStep
    /// The user of each client that subscribes in the batch.
    let users: [UInt32: String]

    func encode(into writer: inout ByteWriter) {
        writer.write(member)
        writer.write(tenure)
        writer.write(rosterNumber)
        switch step {
        case .attach: writer.write(UInt8(0))
        case .restore: writer.write(UInt8(1))
        case .resume(let report):
            writer.write(UInt8(2))
            report.encode(into: &writer)
        case .work: writer.write(UInt8(3))
        }
        writer.write(list: users.sorted { $0.key < $1.key }) {
            $0.write($1.key)
            $0.write($1.value)
        }
    }
}

extension MemberHeader {
    init(from reader: inout ByteReader) throws(DatabaseError) {
        member = try reader.readUInt64()
        tenure = try reader.readUInt64()
        rosterNumber = try reader.readUInt64()
        switch try reader.readUInt8() {
        case 0: step = .attach
        case 1: step = .restore
        case 2: step = try .resume(HandoverReport(from: &reader))
        case 3: step = .work
        case let tag: throw DatabaseError.unknownTag(tag)
        }
        let pairs = try reader.readList(elementBytesMin: 8) { (reader) throws(DatabaseError) in
            try (reader.readUInt32(), reader.readString())
        }
        users = Dictionary(pairs) { $1 }
    }
}

/// What the hub lets a member do.
public enum MemberStanding: UInt8, Sendable {
    /// The member must wait before it sends the requests of clients.
    case waiting = 0
    /// It must wait, but the hub has renewed its lease.
    case reserved = 1
    /// The hub executes its requests, and has renewed its lease.
    case admitted = 2
    /// The hub does not know the connection in that tenure, and the member must attach again.
    case detached = 3
}

/// The response to a member's batch.
public struct HubReceipt: Hashable, Sendable {
    let serial: UInt64
    var tenure: TenureID
    var standing: MemberStanding
    /// The results of the first requests. The others had no effect, and must be sent again.
    var results: [HubResult] = []
    /// After a batch with publications, the members' positions that have changed since the last such receipt.
    var positions: [MemberID: UInt64] = [:]

    func encode(into writer: inout ByteWriter) {
        writer.write(serial)
        writer.write(tenure)
        writer.write(standing.rawValue)
        writer.write(list: results) { $1.encode(into: &$0) }
        writer.write(positions: positions)
    }
}

extension HubReceipt {
    init(from reader: inout ByteReader) throws(DatabaseError) {
        serial = try reader.readUInt64()
        tenure = try reader.readUInt64()
        standing = try reader.readEnum()
        results = try reader.readResults()
        positions = try reader.readPositions()
    }
}

/// The members that may hold a lease. The number increases with each change within a tenure.
public struct HubRoster: Hashable, Sendable {
    let number: UInt64
    let members: [MemberID]

    func encode(into writer: inout ByteWriter) {
        writer.write(number)
        writer.write(members: members)
    }
}

extension HubRoster {
    init(from reader: inout ByteReader) throws(DatabaseError) {
        number = try reader.readUInt64()
        members = try reader.readMembers()
    }
}

/// Starts a member's stream of messages.
public struct HubWelcome: Hashable, Sendable {
    let tenure: TenureID
    let roster: HubRoster
    /// The position in the stream. Each `HubEvent.message` and `HubEvent.dropped` adds one.
    let position: UInt64
    /// An empty message for each channel on which the member may have missed one. Nil if that can be any channel.
    let missed: [Publication]?

    func encode(into writer: inout ByteWriter) {
        writer.write(tenure)
        roster.encode(into: &writer)
        writer.write(position)
        writer.write(missed != nil)
        if let missed { writer.write(list: missed) { $1.encode(into: &$0) } }
    }
}

extension HubWelcome {
    init(from reader: inout ByteReader) throws(DatabaseError) {
        tenure = try reader.readUInt64()
        roster = try HubRoster(from: &reader)
        position = try reader.readUInt64()
        guard try reader.readBool() else {
            missed = nil
            return
        }
        missed = try reader.readList { (reader) throws(DatabaseError) in
            try Publication(from: &reader)
        }
    }
}

extension ByteWriter {
    fileprivate mutating func write(members: [MemberID]) { write(list: members) { $0.write($1) } }

    fileprivate mutating func write(positions: [MemberID: UInt64]) {
        write(list: positions.sorted { $0.key < $1.key }) {
            $0.write($1.key)
            $0.write($1.value)
        }
    }
}

extension ByteReader {
    fileprivate mutating func readMembers() throws(DatabaseError) -> [MemberID] {
        try readList(elementBytesMin: 8) { (reader) throws(DatabaseError) in
            try reader.readUInt64()
        }
    }

    fileprivate mutating func readPositions() throws(DatabaseError) -> [MemberID: UInt64] {
        let pairs = try readList(elementBytesMin: 16) { (reader) throws(DatabaseError) in
            try (reader.readUInt64(), reader.readUInt64())
        }
        return Dictionary(pairs, uniquingKeysWith: max)
    }
}
