// The commands that read all of a key from one view of its shard, and their replies.

import KVBase
import RESP
import RecordFiles

/// A key with its TTLs and consumer groups, as they were at one instant.
struct KeyView {
    /// What the reply to `script(for:)` says.
    enum Reply {
        case view(KeyView)
        /// The key is too large for a pipeline of many, and `transaction(for:)` reads it.
        case large
        case missing
        /// The key must be read in pages. It exceeds a reply, or the cluster has no scripts.
        case unavailable
    }

    /// The most elements of a key that is read in a pipeline with others.
    private static let smallElementsMax = 250
    /// These keep the reply to a transaction within the limits of a router and of `ReplyParser`.
    static let (bytesMax, elementsMax) = (128 << 20, 1_000_000)
    /// Lua's numbers are exact only below this.
    private static let exactNumberLimit: Int64 = 1 << 53

    /// Lua that collects the expiry times of a hash's fields, as pairs of name and time.
    private static let fieldTimes = """
        local key, times = KEYS[1], {}
        local function readTimes()
          local names = redis.call('HKEYS', key)
          for first = 1, #names, 1000 do
            local last = math.min(first + 999, #names)
            local found = redis.call('HPEXPIRETIME', key, 'FIELDS', last - first + 1, unpack(names, first, last))
            for index, time in ipairs(found) do
              if time >= 0 then times[#times + 1] = {names[first + index - 1], time} end
            end
          end
          return times
        end

        """
    /// Its arguments are the command that counts the elements, and then the words that read them. It returns
    /// what `transaction(for:)` does, or for a large key only the count.
    private static let smallKey =
        fieldTimes + """
            local count = redis.call(ARGV[1], key)
            if count > \(smallElementsMax) then return count end
            return {redis.call('PEXPIRETIME', key), redis.call(unpack(ARGV, 2)), ARGV[1] == 'HLEN' and readTimes()}
            """

    private let key: Bytes
    private let type: KeyType
    private let expires: UInt64?
    private let content: KeyEntry.Content
    private var history: StreamHistory?
    private var groups: [StreamGroup] = []

    /// Returns a script that reads a small key. Unlike transactions, a leader evaluates many of them together.
    static func script(for key: Bytes, _ type: KeyType) -> [Bytes] {
        let (count, read) = commands(key, type)
        return redis("EVAL_RO", smallKey, "1") + [key] + redis(count) + read
    }

    /// Returns the commands that read a large key. Its elements bypass Lua, which is slow to hold many similar strings.
    static func transaction(for key: Bytes, _ type: KeyType) -> [[Bytes]] {
        let times = redis("EVAL_RO", fieldTimes + "return readTimes()", "1") + [key]
        return [redis("PEXPIRETIME") + [key], commands(key, type).read]
            + (type == .hash ? [times] : [])
    }

    private static func commands(_ key: Bytes, _ type: KeyType) -> (count: String, read: [Bytes]) {
        switch type {
        case .string: ("EXISTS", redis("GET") + [key])
        case .hash: ("HLEN", redis("HGETALL") + [key])
        case .list: ("LLEN", redis("LRANGE") + [key] + redis("0", "-1"))
        case .set: ("SCARD", redis("SMEMBERS") + [key])
        case .sortedSet: ("ZCARD", redis("ZRANGE") + [key] + redis("0", "-1", "WITHSCORES"))
        case .stream: ("XLEN", redis("XINFO", "STREAM") + [key] + redis("FULL", "COUNT", "0"))
        }
    }

    /// Parses the reply to `script(for:)`.
    static func parse(script reply: RESPReply, _ key: Bytes, _ type: KeyType) throws(Failure)
        -> Reply
    {
        if let count = reply.integer { return count <= elementsMax ? .large : .unavailable }
        if reply.isError { return .large }
        // A transaction returns the numbers that Lua has rounded.
        guard isExact(reply) else { return .large }
        return try parse(reply, key, type)
    }

    /// Parses the reply to the EXEC of `transaction(for:)`.
    static func parse(_ reply: RESPReply, _ key: Bytes, _ type: KeyType) throws(Failure) -> Reply {
        guard let parts = reply.elements, parts.count >= 2, let time = parts[0].integer else {
            return .unavailable
        }
        guard time != -2 else { return .missing }
        guard !parts.contains(where: \.isError) else { return .unavailable }
        let unexpected = Failure(
            unexpectedReplyTo: String(decoding: commands(key, type).read[0], as: UTF8.self))
        let elements = type == .stream ? parts[1].member("entries") : parts[1]
        guard var content = elements?.content(of: type) else { throw unexpected }
        if case .hash(let fields) = content {
            guard parts.count == 3, let timed = Self.add(times: parts[2], to: fields) else {
                throw unexpected
            }
            content = .hash(timed)
        }
        var view = KeyView(key: key, type: type, expires: UInt64(exactly: time), content: content)
        if type == .stream {
            guard let groups = parts[1].member("groups")?.parseEach(Self.group) else {
                throw unexpected
            }
            (view.history, view.groups) = (try parts[1].streamHistory(), groups)
        }
        return .view(view)
    }

    private init(key: Bytes, type: KeyType, expires: UInt64?, content: KeyEntry.Content) {
        (self.key, self.type, self.expires, self.content) = (key, type, expires, content)
    }

    /// Passes the key to `emit`, in parts if it is large.
    func emitParts(_ emit: (KeyItem) throws(Failure) -> Void) throws(Failure) {
        var parts = KeyAssembler(key: key, type, expires: expires)
        for page in content.pages {
            if let full = parts.add(page) { try emit(.entry(full)) }
        }
        for group in groups.flatMap(\.parts) {
            if let full = parts.add(group) { try emit(.entry(full)) }
        }
        if let last = parts.finish(history: history) { try emit(.entry(last)) }
    }

    private static func isExact(_ reply: RESPReply) -> Bool {
        if let number = reply.integer { return (-2..<exactNumberLimit).contains(number) }
        return reply.elements?.allSatisfy(isExact) ?? true
    }

    private static func add(times: RESPReply, to fields: [KeyEntry.Field]) -> [KeyEntry.Field]? {
        let pairs = times.parseEach { pair -> (Bytes, UInt64)? in
            guard let parts = pair.elements, parts.count == 2, let name = parts[0].bytes,
                let time = parts[1].natural
            else { return nil }
            return (name, time)
        }
        guard let pairs else { return nil }
        let expiries = Dictionary(pairs) { first, _ in first }
        return fields.map { .init(name: $0.name, value: $0.value, expires: expiries[$0.name]) }
    }

    private static func group(_ reply: RESPReply) -> StreamGroup? {
        guard var group = reply.streamGroup,
            let consumers = reply.member("consumers")?.parseEach(consumer),
            let pending = reply.member("pending")?.parseEach(pending)
        else { return nil }
        (group.consumers, group.pending) = (consumers, pending)
        return group
    }

    private static func consumer(_ reply: RESPReply) -> StreamGroup.Consumer? {
        guard let name = reply.member("name")?.bytes, let seen = reply.member("seen-time")?.natural
        else { return nil }
        return StreamGroup.Consumer(name: name, seenTime: seen)
    }

    private static func pending(_ reply: RESPReply) -> StreamGroup.Pending? {
        guard let parts = reply.elements, parts.count == 4, let id = parts[0].streamID,
            let consumer = parts[1].bytes, let time = parts[2].natural, let count = parts[3].natural
        else { return nil }
        return StreamGroup.Pending(
            id: id, consumer: consumer, deliveryTime: time, deliveryCount: count)
    }
}
