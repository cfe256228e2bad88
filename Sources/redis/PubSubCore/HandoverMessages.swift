// What routers and hubs exchange, so that subscriptions outlive a hub. Tags are on the wire:
// never renumber.

import KVBase

/// Identifies one run of a router process as a member of the pub/sub hub, across connections and changes of the hub.
public typealias MemberID = UInt64
/// Identifies a tenure: the period for which one node is the pub/sub hub in one `HubSeat`. It is random, and zero means
/// none.
public typealias TenureID = UInt64

/// The position that makes a node the pub/sub hub: it leads a group in `term`, and the group owns the first shard of
/// `_keys` at `epoch`.
public struct HubSeat: Hashable, Sendable, ByteCodable {
    public let term: HubTerm
    public let shard: ShardID
    public let epoch: Epoch

    public init(term: HubTerm, shard: ShardID, epoch: Epoch) {
        (self.term, self.shard, self.epoch) = (term, shard, epoch)
    }

    /// The seat of the next Raft term, with the same shard and epoch. No other hub can have served between this seat
    /// and that one.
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

/// What a router reports to a new hub about the messages that it received from its last hub. The new hub decides from
/// it whether the router may have missed any.
public struct HandoverReport: Hashable, Sendable, ByteCodable {
    /// The last tenure (one node's period as the hub) that the router joined; zero if none.
    var tenure: TenureID = 0
    /// Whether the router's lease was still valid after the new hub's tenure began. If so, no hub between `tenure` and
    /// the new one has published a message.
    var hasLease = false
    /// Whether the router has received all events of its last hub, up to the `HubEvent.sealed` that ends them.
    var isSealed = false
    /// The seat of the router's last hub, if that node has promised never to serve in that term again; otherwise nil.
    var finalSeat: HubSeat?
    /// The router's position in the stream of messages that its last hub sent to it.
    var position: UInt64 = 0
    /// The last roster, the list of routers that may hold a lease, that this router received.
    var roster: [MemberID] = []
    /// For each router, the stream position that it must have reached to have received all messages that the hub
    /// acknowledged to the reporting router.
    var positions: [MemberID: UInt64] = [:]
    /// Whether the hub has left a message unacknowledged whose publisher had already been told of its success.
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
    /// Drops the router's subscriptions at the hub, and asks for the ID of the hub's current tenure. The batch has no
    /// requests.
    case attach
    /// Registers subscriptions that the router has already confirmed to its clients. They receive no messages yet.
    case restore
    /// Asks to join, which the hub grants with `HubEvent.joined`. The batch has no requests.
    case resume(HandoverReport)
    /// Carries the requests of clients. Without any, the batch only renews the lease and acknowledges the roster.
    case work
}

/// The header that a router adds to each batch of pub/sub requests.
public struct MemberHeader: Hashable, Sendable {
    let member: MemberID
    let tenure: TenureID
    /// The number of the last roster that the router has received from the current hub.
    let rosterNumber: UInt64
    let step: MemberStep
    /// The user name of each client that subscribes in the batch, by client number.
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

/// The hub's answer on whether a router may send the pub/sub requests of its clients.
public enum MemberStanding: UInt8, Sendable {
    /// The router must wait before it sends the requests of clients.
    case waiting = 0
    /// The router must wait before it sends the requests of clients, but the hub has renewed its lease.
    case reserved = 1
    /// The hub executes the router's requests, and has renewed its lease.
    case admitted = 2
    /// The router's connection is not attached to the hub's current tenure, so the router must attach again.
    case detached = 3
}

/// The hub's response to a router's batch of pub/sub requests.
public struct HubReceipt: Hashable, Sendable {
    let serial: UInt64
    var tenure: TenureID
    var standing: MemberStanding
    /// The results of the requests that were executed, which are a prefix of the batch. The others had no effect, and
    /// must be sent again.
    var results: [HubResult] = []
    /// The routers' positions in their message streams that have changed since the last receipt that carried positions.
    /// Empty unless the batch had publications.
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

/// The routers that may hold a lease from the hub. `number` increases with each change within a tenure.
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

/// The event with which the hub accepts a joining router, and starts its stream of messages.
public struct HubWelcome: Hashable, Sendable {
    let tenure: TenureID
    let roster: HubRoster
    /// The router's starting position in the stream. Each `HubEvent.message` and `HubEvent.dropped` adds one.
    let position: UInt64
    /// A placeholder publication for each channel on which the router may have missed a message. Nil if it may have
    /// missed messages on any channel.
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
