// Parses the replies that carry the elements of a key. Each function returns nil for a reply of another shape.

import KVBase
import RESP
import RecordFiles

extension RESPReply {
    var natural: UInt64? { integer.flatMap { UInt64(exactly: $0) } }
    var streamID: StreamItem.ID? { text.flatMap { StreamItem.ID($0) } }

    /// Parses each element of an array.
    func parseEach<Element>(_ parse: (RESPReply) -> Element?) -> [Element]? {
        guard let elements else { return nil }
        let parsed = elements.compactMap(parse)
        return parsed.count == elements.count ? parsed : nil
    }

    /// Parses a string, or the elements of a collection as its range or scan command lists them.
    func content(of type: KeyType) -> KeyEntry.Content? {
        switch type {
        case .string: return bytes.map(KeyEntry.Content.string)
        case .list: return parseEach(\.bytes).map(KeyEntry.Content.list)
        case .set: return parseEach(\.bytes).map(KeyEntry.Content.set)
        case .hash: return fields(stride: 2).map(KeyEntry.Content.hash)
        case .stream: return parseEach(\.streamItem).map { .stream($0) }
        case .sortedSet:
            guard let pairs = fields(stride: 2) else { return nil }
            let members = pairs.compactMap { pair -> KeyEntry.ScoredMember? in
                guard let score = Double(String(decoding: pair.value, as: UTF8.self)), !score.isNaN
                else { return nil }
                return KeyEntry.ScoredMember(member: pair.name, score: score)
            }
            return members.count == pairs.count ? .sortedSet(members) : nil
        }
    }

    /// Parses the description of a consumer group, without its consumers and pending entries.
    var streamGroup: StreamGroup? {
        guard let name = member("name")?.bytes, let id = member("last-delivered-id")?.streamID
        else { return nil }
        return StreamGroup(
            name: name, lastDeliveredID: id, entriesRead: member("entries-read")?.natural)
    }

    /// Parses the reply to XINFO STREAM, and throws if it has another shape.
    func streamHistory() throws(Failure) -> StreamHistory {
        guard let lastID = member("last-generated-id")?.streamID else {
            throw Failure(unexpectedReplyTo: "XINFO STREAM")
        }
        return StreamHistory(
            lastID: lastID, greatestDeletedID: member("max-deleted-entry-id")?.streamID,
            entriesAdded: member("entries-added")?.natural)
    }

    private var streamItem: StreamItem? {
        guard let parts = elements, parts.count == 2, let id = parts[0].streamID,
            let fields = parts[1].fields(stride: 2)
        else { return nil }
        return StreamItem(id: id, fields: fields)
    }
}
