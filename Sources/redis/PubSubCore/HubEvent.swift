// What the hub sends to routers. Tags are on the wire: never renumber.

import KVBase

public enum HubResult: Hashable, Sendable {
    /// The counts of receivers, subscribers or patterns that the request returns. Empty for a subscribe or unsubscribe.
    case counts([UInt32])
    case names([Bytes])
    /// The request had no effect.
    case failure(DatabaseError)

    func encode(into writer: inout ByteWriter) {
        switch self {
        case .counts(let counts):
            writer.write(UInt8(0))
            writer.write(list: counts) { $0.write($1) }
        case .names(let names):
            writer.write(UInt8(1))
            writer.write(names: names)
        case .failure(let error):
            writer.write(UInt8(2))
            writer.write(Optional(error))
        }
    }

    init(from reader: inout ByteReader) throws(DatabaseError) {
        switch try reader.readUInt8() {
        case 0: self = .counts(try reader.readNumbers())
        case 1: self = .names(try reader.readNames())
        case 2:
            guard let error = try reader.readError() else {
                throw DatabaseError(.malformed, "protocol error: a failure without an error")
            }
            self = .failure(error)
        case let tag: throw DatabaseError.unknownTag(tag)
        }
    }
}

/// The body of a `hubEvent` frame.
public enum HubEvent: Hashable, Sendable {
    /// A published message. It is sent once to a router, however many of its clients receive it.
    case message(Publication)
    /// The hub refused batch `serial`, which had no effect, usually because the node is not currently the hub.
    /// `isMapStale` tells the router to refresh its cluster map.
    case refused(serial: UInt64, isMapStale: Bool)
    case receipt(HubReceipt)
    case joined(HubWelcome)
    case roster(HubRoster)
    /// The hub has dropped all subscriptions of these clients, because their user has too many unsent bytes or a
    /// message for them was lost.
    case dropped([UInt32])
    /// The last event of a tenure, the period for which one node is the hub. `finalSeat` is set if the node will not be
    /// the hub again in the same Raft term.
    case sealed(TenureID, finalSeat: HubSeat?)

    public func encode(into writer: inout ByteWriter) {
        switch self {
        case .message(let publication):
            writer.write(UInt8(0))
            publication.encode(into: &writer)
        case .refused(let serial, let isMapStale):
            writer.write(UInt8(2))
            writer.write(serial)
            writer.write(isMapStale)
        case .receipt(let receipt):
            writer.write(UInt8(4))
            receipt.encode(into: &writer)
        case .joined(let welcome):
            writer.write(UInt8(5))
            welcome.encode(into: &writer)
        case .roster(let roster):
            writer.write(UInt8(6))
            roster.encode(into: &writer)
        case .dropped(let clients):
            writer.write(UInt8(7))
            writer.write(list: clients) { $0.write($1) }
        case .sealed(let tenure, let finalSeat):
            writer.write(UInt8(8))
            writer.write(tenure)
            writer.write(optional: finalSeat)
        }
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        switch try reader.readUInt8() {
        case 0: self = try .message(Publication(from: &reader))
        case 2: self = try .refused(serial: reader.readUInt64(), isMapStale: reader.readBool())
        case 4: self = try .receipt(HubReceipt(from: &reader))
        case 5: self = try .joined(HubWelcome(from: &reader))
        case 6: self = try .roster(HubRoster(from: &reader))
        case 7: self = try .dropped(reader.readNumbers())
        case 8:
            self = try .sealed(reader.readUInt64(), finalSeat: reader.readOptional(HubSeat.self))
        case let tag: throw DatabaseError.unknownTag(tag)
        }
        try reader.expectEnd()
    }
}
