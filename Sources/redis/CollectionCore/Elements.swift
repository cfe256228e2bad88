import KVBase

/// A lazy sequence of a collection's elements. The collection must not change while the sequence is read.
public struct Elements<Element> {
    private let read: () throws(DatabaseError) -> Element?

    init(_ read: @escaping () throws(DatabaseError) -> Element?) { self.read = read }

    /// Creates a sequence that decodes `entries` lazily, and skips those for which `decode` returns nil.
    init(
        _ entries: CountedTree.Entries,
        _ decode: @escaping (CountedTree.Entry) throws(DatabaseError) -> Element?
    ) {
        var entries = entries
        read = { () throws(DatabaseError) in
            while let entry = try entries.next() {
                if let element = try decode(entry) { return element }
            }
            return nil
        }
    }

    public func next() throws(DatabaseError) -> Element? { try read() }

    public func all() throws(DatabaseError) -> [Element] {
        var all: [Element] = []
        while let element = try read() { all.append(element) }
        return all
    }

    public func map<Other>(_ transform: @escaping (Element) -> Other) -> Elements<Other> {
        Elements<Other> { () throws(DatabaseError) in try read().map(transform) }
    }
}
