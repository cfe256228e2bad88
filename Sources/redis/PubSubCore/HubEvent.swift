// What the hub sends to routers. Tags are on the wire: never renumber.

import KVBase

public enum HubResult: Hashable, Sendable {
    /// The numbers of receivers, subscribers or patterns. Empty for a change of subscriptions.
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
    /// The results of the first requests of a batch. The others had no effect, and must be sent again.
    case results(serial: UInt64, [HubResult])
    /// The node is not currently the hub, and the batch had no effect.
    case refused(serial: UInt64, isMapStale: Bool)
    /// The hub has dropped all subscriptions of this router.
    case ended(HubTerm)

    public func encode(into writer: inout ByteWriter) {
        switch self {
        case .message(let publication):
            writer.write(UInt8(0))
            publication.encode(into: &writer)
        case .results(let serial, let results):
            writer.write(UInt8(1))
            writer.write(serial)
            writer.write(list: results) { $1.encode(into: &$0) }
        case .refused(let serial, let isMapStale):
            writer.write(UInt8(2))
            writer.write(serial)
            writer.write(isMapStale)
        case .ended(let term):
            writer.write(UInt8(3))
            term.encode(into: &writer)
        }
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        switch try reader.readUInt8() {
        case 0: self = try .message(Publication(from: &reader))
        case 1:
            let serial = try reader.readUInt64()
            let results = try reader.readList { (reader) throws(DatabaseError) in
                try HubResult(from: &reader)
            }
            self = .results(serial: serial, results)
        case 2: self = try .refused(serial: reader.readUInt64(), isMapStale: reader.readBool())
        case 3: self = try .ended(HubTerm(from: &reader))
        case let tag: throw DatabaseError.unknownTag(tag)
        }
        try reader.expectEnd()
    }
}
