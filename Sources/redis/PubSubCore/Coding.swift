// Fields that several of the hub's messages have.

import KVBase

extension ByteWriter {
    mutating func write(names: [Bytes]) { write(list: names) { $0.write($1) } }
}

extension ByteReader {
    mutating func readNames() throws(DatabaseError) -> [Bytes] {
        try readList(elementBytesMin: 4) { (reader) throws(DatabaseError) in
            try reader.readBytes()
        }
    }

    mutating func readResults() throws(DatabaseError) -> [HubResult] {
        try readList { (reader) throws(DatabaseError) in try HubResult(from: &reader) }
    }

    mutating func readNumbers() throws(DatabaseError) -> [UInt32] {
        try readList(elementBytesMin: 4) { (reader) throws(DatabaseError) in
            try reader.readUInt32()
        }
    }
}

extension DatabaseError {
    static func unknownTag(_ tag: UInt8) -> DatabaseError {
        DatabaseError(.malformed, "protocol error: unknown tag \(tag) in a pub/sub frame")
    }
}
