import KVBase
import ObjectStore
import TestKit
import Testing

@Suite struct ObjectPartTests {
    private let directory = TemporaryDirectory()

    @Test func partsOfFilesAreRead() throws {
        let store = DirectoryStore(path: directory.path)
        try store.put("whole", Bytes(0..<10))
        #expect(try store.get("whole", .bytes(2..<5)) == [2, 3, 4])
        #expect(try store.get("whole", .bytes(8..<20)) == [8, 9])
        #expect(try store.get("whole", .last(3)) == [7, 8, 9])
        #expect(try store.get("whole", .last(30)) == Bytes(0..<10))
        #expect(throws: DatabaseError.self) { try store.get("none", .last(3)) }
    }

    @Test func listingsBeginBehindAName() throws {
        let store = DirectoryStore(path: directory.path)
        for name in ["c-1", "c-2", "c-3", "p-1"] { try store.put(name, [1]) }
        #expect(try store.list(prefix: "c-", after: "c-1") == ["c-2", "c-3"])
        #expect(try store.list(prefix: "p-") == ["p-1"])
    }

    private func store(at server: LoopbackServer) throws -> any ObjectStore {
        directory.write(
            "keys", Bytes("aws_access_key_id = A\naws_secret_access_key = B\n".utf8))
        return try ObjectStoreLocation.open(
            "s3://bucket/a?endpoint=\(server.url)", credentials: "\(directory.path)/keys")
    }

    @Test func aBucketIsAskedForParts() throws {
        let server = LoopbackServer { request, responder in
            let range = request.header("Range") ?? "none"
            // One that knows no parts.
            if request.line.contains("old") {
                responder.respond("200 OK", "0123456789")
            } else if request.line.contains("empty") {
                responder.respond("416 Range Not Satisfiable", "<Code>InvalidRange</Code>")
            } else {
                responder.respond("206 Partial Content", range)
            }
        }
        defer { server.close() }
        let store = try store(at: server)
        #expect(try store.get("new", .bytes(2..<5)) == Bytes("bytes=2-4".utf8))
        #expect(try store.get("new", .last(7)) == Bytes("bytes=-7".utf8))
        #expect(try store.get("old", .bytes(2..<5)) == Bytes("234".utf8))
        #expect(try store.get("old", .last(2)) == Bytes("89".utf8))
        #expect(try store.get("empty", .last(2)) == [])
    }

    @Test func theClockOfABucketIsThatOfItsResponses() throws {
        let server = LoopbackServer { _, responder in
            responder.send(
                "HTTP/1.1 200 OK\r\nDate: Thu, 01 Jan 1970 01:00:00 GMT\r\nContent-Length: 0\r\n\r\n"
            )
        }
        defer { server.close() }
        let store = try store(at: server)
        #expect(store.clock == nil)
        _ = try store.get("a")
        #expect(store.clock == 3_600)
        #expect(DirectoryStore(path: directory.path).clock == nil)
    }
}
