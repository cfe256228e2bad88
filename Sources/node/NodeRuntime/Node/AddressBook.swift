import KVBase
import ShardCore
import Synchronization

/// What a node keeps of the cluster map for times without a controller: where its peers are, and what
/// the tables are called, so that the map can be rebuilt from the nodes alone.
struct AddressBook {
    /// The size limit of the stored address book, in bytes. It is enough for all tables and nodes that a cluster can
    /// have, with the longest names.
    static let bytesMax = 16 << 20

    var revision = Revision.none
    var nodes: [Node] = []
    var tables: [Table] = []

    init() {}

    init(_ map: ClusterMap) {
        revision = map.revision
        nodes = Array(map.nodes.elements)
        tables = Array(map.tables.elements)
    }

    func encode(into writer: inout ByteWriter) {
        writer.write(list: nodes) { writer, node in node.encode(into: &writer) }
        writer.write(revision)
        writer.write(list: tables) { writer, table in table.encode(into: &writer) }
    }

    init(from reader: inout ByteReader) throws(DatabaseError) {
        nodes = try reader.readList(elementBytesMin: 18) { (reader) throws(DatabaseError) in
            try Node(from: &reader)
        }
        revision = try reader.read()
        tables = try reader.readList(elementBytesMin: 12) { (reader) throws(DatabaseError) in
            try Table(from: &reader)
        }
    }
}

/// The latest address book not yet on disk. Table creation can produce versions faster than they
/// are written, so intermediate ones are skipped.
final class PendingAddressBook: Sendable {
    private let newest = Mutex<AddressBook?>(nil)

    /// Makes `book` the next address book to write. Returns true if the caller must schedule the write, or false if it
    /// replaces a waiting book, whose write is already scheduled.
    func put(_ book: AddressBook) -> Bool {
        newest.withLock { waiting in
            defer { waiting = book }
            return waiting == nil
        }
    }

    /// Removes and returns the waiting book, for the thread that writes it.
    func take() -> AddressBook? {
        newest.withLock { waiting in
            defer { waiting = nil }
            return waiting
        }
    }
}
