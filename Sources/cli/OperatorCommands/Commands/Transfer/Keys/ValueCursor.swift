// The commands that read one value page by page, and their replies.

import KVBase
import RESP
import RecordFiles

struct ValueCursor {
    /// The target size of a page in bytes. The element count to request is estimated from the previous page.
    private static let pageBytes = 256 << 10

    let key: Bytes
    let type: KeyType
    private(set) var isAtEnd = false
    /// The number of elements to request for the next page.
    private var count = 250
    /// The position of the next page: the cursor of HSCAN, SSCAN or ZSCAN, or a stream ID. Lists use `listIndex`.
    private var position: Bytes
    private var listIndex = 0

    init(_ key: Bytes, _ type: KeyType) {
        self.key = key
        self.type = type
        position = Bytes((type == .stream ? "-" : "0").utf8)
    }

    /// The command that reads the next page.
    var command: [Bytes] {
        switch type {
        // One byte more than the limit shows that a string is too long, without fetching up to 512 MiB.
        case .string: redis("GETRANGE") + [key] + redis("0", "\(Limits.valueBytesMax)")
        case .list: redis("LRANGE") + [key] + redis("\(listIndex)", "\(listIndex + count - 1)")
        case .hash: redis("HSCAN") + [key, position] + redis("COUNT", "\(count)")
        case .set: redis("SSCAN") + [key, position] + redis("COUNT", "\(count)")
        case .sortedSet: redis("ZSCAN") + [key, position] + redis("COUNT", "\(count)")
        case .stream: redis("XRANGE") + [key, position] + redis("+", "COUNT", "\(count)")
        }
    }

    /// Parses the reply to `command`, advances the cursor, and returns the page. After an error that a smaller page may
    /// avoid, it reduces the page size and returns nil, so that the caller retries.
    mutating func advance(_ reply: RESPReply) throws(Failure) -> KeyEntry.Content? {
        if case .error(let message) = reply {
            guard count > 1, type != .string else { throw Failure(key: key, message) }
            count = max(1, count / 8)
            return nil
        }
        guard let page = parse(reply) else {
            throw Failure(unexpectedReplyTo: String(decoding: command[0], as: UTF8.self))
        }
        if page.count > 0 {
            let fitting = Self.pageBytes * page.count / max(1, page.byteCount)
            count = max(1, min(fitting, CollectionWrites.chunkElementsMax))
        }
        return page
    }

    private mutating func parse(_ reply: RESPReply) -> KeyEntry.Content? {
        let isScan = [.hash, .set, .sortedSet].contains(type)
        let page = (isScan ? scanned(reply) : reply)?.content(of: type)
        switch page {
        case .string?: isAtEnd = true
        case .list(let elements)?:
            listIndex += elements.count
            isAtEnd = elements.count < count
        case .stream(let items, _)?:
            let next = items.last?.id.next
            if let next { position = Bytes("\(next)".utf8) }
            isAtEnd = items.count < count || next == nil
        default: break
        }
        return page
    }

    private mutating func scanned(_ reply: RESPReply) -> RESPReply? {
        guard let parts = reply.elements, parts.count == 2, let next = parts[0].text else {
            return nil
        }
        position = Bytes(next.utf8)
        isAtEnd = next == "0"
        return parts[1]
    }
}
