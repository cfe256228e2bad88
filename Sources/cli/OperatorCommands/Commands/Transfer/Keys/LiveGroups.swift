import KVBase
import RESP
import RecordFiles

/// Reads the consumer groups of one stream from a router or a Redis server.
struct LiveGroups {
    private let key: Bytes
    private let server: any KeyServer
    /// The groups without their consumers and pending entries.
    private var groups: [StreamGroup] = []

    /// Reads the name and last delivered ID of each consumer group. These are read before the pending entries, so an
    /// entry that is delivered during the read is delivered again by the copy, and never lost.
    init(of key: Bytes, on server: any KeyServer) throws(Failure) {
        self.key = key
        self.server = server
        groups = try list(redis("XINFO", "GROUPS") + [key]) { reply, _ in reply.streamGroup }
    }

    /// Reads the consumers and pending entries of each group, and passes the group to `emit`, split into parts if it is
    /// large.
    func read(_ emit: (StreamGroup) throws(Failure) -> Void) throws(Failure) {
        let pageSize = CollectionWrites.chunkElementsMax
        for var group in groups {
            group.consumers = try list(
                redis("XINFO", "CONSUMERS") + [key, group.name], Self.consumer)
            var start: StreamItem.ID? = .zero
            while let first = start {
                group.pending = try list(
                    redis("XPENDING") + [key, group.name] + redis("\(first)", "+", "\(pageSize)"),
                    Self.pending)
                start = group.pending.count < pageSize ? nil : group.pending.last?.id.next
                for part in group.parts { try emit(part) }
                group.consumers = []
            }
        }
    }

    /// Runs a command that returns an array, and parses its elements. `parse` also gets the server's time in Unix
    /// milliseconds, because replies have only idle times. Returns an empty array if the key or group no longer exists.
    private func list<Element>(_ command: [Bytes], _ parse: (RESPReply, UInt64) -> Element?)
        throws(Failure) -> [Element]
    {
        let replies = try server.replies(to: [command, redis("TIME")])
        if ["NOGROUP", "ERR no such key", "WRONGTYPE"].contains(
            where: replies[0].isError(beginning:))
        {
            return []
        }
        if case .error(let message) = replies[0] { throw Failure(key: key, message) }
        let now = try replies[1].time()
        let parsed = replies[0].elements?.compactMap { parse($0, now) }
        guard let parsed, parsed.count == replies[0].elements?.count else {
            throw Failure(unexpectedReplyTo: String(decoding: command[0], as: UTF8.self))
        }
        return parsed
    }

    private static func consumer(_ reply: RESPReply, now: UInt64) -> StreamGroup.Consumer? {
        guard let name = reply.member("name")?.bytes, let idle = reply.member("idle")?.integer
        else { return nil }
        return StreamGroup.Consumer(name: name, seenTime: now - min(now, UInt64(clamping: idle)))
    }

    private static func pending(_ reply: RESPReply, now: UInt64) -> StreamGroup.Pending? {
        guard let parts = reply.elements, parts.count == 4,
            let id = parts[0].text.flatMap({ StreamItem.ID($0) }), let consumer = parts[1].bytes,
            let idle = parts[2].integer, let count = parts[3].integer
        else { return nil }
        return StreamGroup.Pending(
            id: id, consumer: consumer, deliveryTime: now - min(now, UInt64(clamping: idle)),
            deliveryCount: UInt64(clamping: count))
    }
}
