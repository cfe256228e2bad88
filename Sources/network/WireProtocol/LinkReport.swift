import KVBase
import ShardCore

/// A router's report to the active controller of the pairs of shards that transactions need to be in the same group.
public struct LinkReport: Hashable, Sendable {
    public let links: [TransactionLink]

    public init(_ links: [TransactionLink]) {
        precondition(links.count <= TransactionLink.countMax)
        self.links = links
    }

    public func encode(into writer: inout ByteWriter) {
        for link in links { link.encode(into: &writer) }
    }

    /// Decodes links up to the end of `reader`.
    public init(from reader: inout ByteReader) throws(DatabaseError) {
        var links: [TransactionLink] = []
        while !reader.isAtEnd {
            guard links.count < TransactionLink.countMax else {
                throw DatabaseError(
                    .malformed, "protocol error: a report has too many transaction links")
            }
            links.append(try TransactionLink(from: &reader))
        }
        self.links = links
    }
}
