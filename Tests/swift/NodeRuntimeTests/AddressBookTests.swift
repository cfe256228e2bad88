// What a node keeps of the cluster map.

import KVBase
import Testing

@testable import NodeRuntime

@Suite struct AddressBookTests {
    /// A burst of new tables must not queue a file for each: a node that stopped then wrote them all first.
    @Test func ofManyBooksTheNewestIsWritten() {
        func book(_ revision: UInt64) -> AddressBook {
            var book = AddressBook()
            book.revision = Revision(revision)
            return book
        }
        let unwritten = PendingAddressBook()
        #expect((1...1_000).filter { unwritten.put(book($0)) } == [1])
        #expect(unwritten.take()?.revision == Revision(1_000))
        // One that comes while it is being written is written next.
        #expect(unwritten.put(book(1_001)))
        #expect(unwritten.take()?.revision == Revision(1_001))
        #expect(unwritten.take() == nil)
    }
}
