import KVBase
import ShardCore

/// A state component that holds records by id and is their only writer.
public protocol RecordOwner<ID, Record> {
    associatedtype ID: IntegerIdentity
    associatedtype Record

    var records: SortedRecords<ID, Record> { get }
}

extension RecordOwner {
    @inlinable public var count: Int { records.count }
    @inlinable public var isEmpty: Bool { records.isEmpty }
    @inlinable public var last: Record? { records.last }
    /// All records in order of id.
    @inlinable public var elements: SortedRecords<ID, Record>.Elements { records.elements }
    @inlinable public subscript(id: ID) -> Record? { records[id] }

    /// Like `elements.filter`, but does not copy the records that fail the test. Use it for a test
    /// that reads a few fields of large records.
    @inline(__always)
    func select(where matches: (Record) -> Bool) -> [Record] {
        let all = elements
        var found: [Record] = []
        var index = all.startIndex
        for _ in 0..<all.count {
            if matches(all[index]) { found.append(all[index]) }
            index = all.index(after: index)
        }
        return found
    }
}

extension Array where Element: Comparable {
    /// Inserts an element into a sorted array, unless it is already there.
    mutating func insert(inOrder element: Element) {
        if let last, last < element { return append(element) }
        let position = firstIndex { $0 >= element } ?? count
        if position < count, self[position] == element { return }
        insert(element, at: position)
    }
}
