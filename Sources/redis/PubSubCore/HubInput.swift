// What routers send to the hub. Tags are on the wire: never renumber.

import KVBase

/// The Raft group and term whose leader is the pub/sub hub.
public struct HubTerm: Hashable, Sendable {
    public let group: GroupID
    public let term: Term

    public init(group: GroupID, term: Term) {
        self.group = group
        self.term = term
    }

    func encode(into writer: inout ByteWriter) {
        writer.write(group)
        writer.write(term)
    }

    init(from reader: inout ByteReader) throws(DatabaseError) {
        group = try reader.read()
        term = try reader.read()
    }
}

/// A request to the hub. `client` is a connection's number in its router.
public enum HubRequest: Hashable, Sendable {
    case publish(Publication)
    case subscribe(client: UInt32, SubscriptionKind, [Bytes])
    /// Ends the named subscriptions, or all of that kind if there are no names.
    case unsubscribe(client: UInt32, SubscriptionKind, [Bytes])
    case listNames(SubscriptionKind, pattern: Bytes)
    case countSubscribers(SubscriptionKind, [Bytes])
    case countPatterns
    /// Closes the subscribers that would receive this message, or all subscribers for nil, because a message of a
    /// committed write may be lost. Needs format version 8.
    case reportLoss(Publication?)

    var publication: Publication? { if case .publish(let value) = self { value } else { nil } }

    /// Whether the request concerns the subscribers of all routers, like a message.
    public var isPublication: Bool {
        switch self {
        case .publish, .reportLoss: true
        case .subscribe, .unsubscribe, .listNames, .countSubscribers, .countPatterns: false
        }
    }

    /// The encoded size, without fixed fields.
    public var byteCount: Int {
        switch self {
        case .publish(let publication): publication.byteCount
        case .subscribe(_, _, let names), .unsubscribe(_, _, let names),
            .countSubscribers(_, let names):
            PubSubLimits.byteCount(of: names)
        case .listNames(_, let pattern): pattern.count
        case .countPatterns: 0
        case .reportLoss(let publication): publication?.byteCount ?? 0
        }
    }

    /// Throws if a name, the list of names or the message is too large. Routers check before sending, so that a batch
    /// fits in a frame, and the hub checks again.
    public func checkSizes() throws(DatabaseError) {
        switch self {
        case .publish(let publication), .reportLoss(let publication?):
            try PubSubLimits.checkName(byteCount: publication.channel.count)
            guard publication.message.count <= PubSubLimits.messageBytesMax else {
                throw DatabaseError(
                    .tooLarge, "a message can have at most \(PubSubLimits.messageBytesMax) bytes")
            }
        case .subscribe(_, _, let names), .unsubscribe(_, _, let names),
            .countSubscribers(_, let names):
            for name in names { try PubSubLimits.checkName(byteCount: name.count) }
            guard byteCount <= PubSubLimits.listBytesMax else {
                throw DatabaseError(
                    .tooLarge,
                    "the channels of one command can total at most"
                        + " \(PubSubLimits.listBytesMax >> 20) MiB")
            }
        case .listNames(_, let pattern): try PubSubLimits.checkName(byteCount: pattern.count)
        case .countPatterns, .reportLoss(nil): break
        }
    }

    func encode(into writer: inout ByteWriter) {
        switch self {
        case .publish(let publication):
            writer.write(UInt8(0))
            publication.encode(into: &writer)
        case .subscribe(let client, let kind, let names):
            writer.write(UInt8(1))
            writer.write(client)
            writer.write(kind.rawValue)
            writer.write(names: names)
        case .unsubscribe(let client, let kind, let names):
            writer.write(UInt8(2))
            writer.write(client)
            writer.write(kind.rawValue)
            writer.write(names: names)
        case .listNames(let kind, let pattern):
            writer.write(UInt8(3))
            writer.write(kind.rawValue)
            writer.write(pattern)
        case .countSubscribers(let kind, let names):
            writer.write(UInt8(4))
            writer.write(kind.rawValue)
            writer.write(names: names)
        case .countPatterns: writer.write(UInt8(5))
        case .reportLoss(let publication):
            writer.write(UInt8(6))
            writer.write(publication != nil)
            publication?.encode(into: &writer)
        }
    }

    init(from reader: inout ByteReader) throws(DatabaseError) {
        switch try reader.readUInt8() {
        case 0: self = try .publish(Publication(from: &reader))
        case 1:
            self = try .subscribe(
                client: reader.readUInt32(), reader.readEnum(), reader.readNames())
        case 2:
            self = try .unsubscribe(
                client: reader.readUInt32(), reader.readEnum(), reader.readNames())
        case 3: self = try .listNames(reader.readEnum(), pattern: reader.readBytes())
        case 4: self = try .countSubscribers(reader.readEnum(), reader.readNames())
        case 5: self = .countPatterns
        case 6: self = try .reportLoss(reader.readBool() ? Publication(from: &reader) : nil)
        case let tag: throw DatabaseError.unknownTag(tag)
        }
    }
}

public struct HubBatch: Hashable, Sendable {
    /// The number of the batch, which the response repeats.
    public let serial: UInt64
    /// The Raft term in which the router believes that the node leads. The node is the hub only if it does, and if its
    /// group owns `shard`.
    public let term: HubTerm
    public let shard: ShardID
    public let epoch: Epoch
    public let requests: [HubRequest]

    public init(serial: UInt64, term: HubTerm, shard: ShardID, epoch: Epoch, requests: [HubRequest])
    {
        self.serial = serial
        self.term = term
        self.shard = shard
        self.epoch = epoch
        self.requests = requests
    }

    func encode(into writer: inout ByteWriter) {
        writer.write(serial)
        term.encode(into: &writer)
        writer.write(shard)
        writer.write(epoch)
        writer.write(list: requests) { $1.encode(into: &$0) }
    }

    init(from reader: inout ByteReader) throws(DatabaseError) {
        serial = try reader.readUInt64()
        term = try HubTerm(from: &reader)
        shard = try reader.read()
        epoch = try reader.read()
        requests = try reader.readList { (reader) throws(DatabaseError) in
            try HubRequest(from: &reader)
        }
    }
}

/// The body of a `hubInput` frame. Only batches have a response.
public enum HubInput: Hashable, Sendable {
    /// Ends all subscriptions of these clients.
    case departures([UInt32])
    case memberBatch(MemberHeader, HubBatch)
    /// Asks the node to stop being the hub for this tenure and to send `HubEvent.sealed`, because the router knows of a
    /// later hub.
    case release(TenureID)
    /// The router is stopping, and gives up its subscriptions and its lease at the hub.
    case leave

    public func encode(into writer: inout ByteWriter) {
        switch self {
        case .departures(let clients):
            writer.write(UInt8(1))
            writer.write(list: clients) { $0.write($1) }
        case .memberBatch(let header, let batch):
            writer.write(UInt8(2))
            header.encode(into: &writer)
            batch.encode(into: &writer)
        case .release(let tenure):
            writer.write(UInt8(3))
            writer.write(tenure)
        case .leave: writer.write(UInt8(4))
        }
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        switch try reader.readUInt8() {
        case 1: self = .departures(try reader.readNumbers())
        case 2: self = try .memberBatch(MemberHeader(from: &reader), HubBatch(from: &reader))
        case 3: self = .release(try reader.readUInt64())
        case 4: self = .leave
        case let tag: throw DatabaseError.unknownTag(tag)
        }
        try reader.expectEnd()
    }
}
