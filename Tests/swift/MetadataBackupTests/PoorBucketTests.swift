// Object stores that do things their own way, and keys that change.

import Glibc
import KVBase
import ObjectStore
import Synchronization
import TestKit
import Testing

@Suite struct PoorBucketTests {
    private let directory = TemporaryDirectory()

    private func writeKeys(_ secret: String) {
        directory.write(
            "keys", Bytes("aws_access_key_id = A\naws_secret_access_key = \(secret)\n".utf8))
    }

    private func store(at server: LoopbackServer, prefix: String = "a") throws -> any ObjectStore {
        writeKeys("B")
        return try ObjectStoreLocation.open(
            "s3://bucket/\(prefix)?endpoint=\(server.url)", credentials: "\(directory.path)/keys")
    }

    fileprivate static func listing(_ rest: String, _ keys: String...) -> String {
        "<ListBucketResult>" + keys.map { "<Contents><Key>\($0)</Key></Contents>" }.joined() + rest
            + "</ListBucketResult>"
    }

    @Test func listsEndWhereTheStoreSaysSo() throws {
        let server = LoopbackServer { request, responder in
            let isSecond = request.line.contains("continuation-token=next")
            responder.respond(
                "200 OK",
                isSecond
                    ? Self.listing(
                        "<IsTruncated>false</IsTruncated><NextContinuationToken></NextContinuationToken>",
                        "a/2")
                    : Self.listing(
                        "<IsTruncated>true</IsTruncated><NextContinuationToken>next</NextContinuationToken>",
                        "a/1"))
        }
        defer { server.close() }
        #expect(try store(at: server).list() == ["1", "2"])
    }

    /// Missing objects would be taken for lost ones.
    @Test(arguments: [
        PoorBucketTests.listing("<IsTruncated>true</IsTruncated>", "a/1"),
        PoorBucketTests.listing("<NextContinuationToken>same</NextContinuationToken>", "a/1"),
        "<html>Log in</html>",
    ])
    func aListThatIsNotWholeIsNone(response: String) throws {
        let server = LoopbackServer { _, responder in responder.respond("200 OK", response) }
        defer { server.close() }
        let store = try store(at: server)
        let error = #expect(throws: DatabaseError.self) { try store.list() }
        #expect(error?.code == .refused)
    }

    @Test func namesAreReadHoweverTheyAreWritten() throws {
        let server = LoopbackServer { _, responder in
            responder.respond(
                "200 OK",
                Self.listing("", "a&#39;b/1&amp;lt;", "a&#x27;b/2", "a&apos;b/3<![CDATA[&none;]]>"))
        }
        defer { server.close() }
        #expect(try store(at: server, prefix: "a'b").list() == ["1&lt;", "2", "3&none;"])
    }

    /// The name of the keys stays: to the store they are a wrong signature, no more.
    @Test func aNewSecretIsReadOnceTheOldOneIsRefused() throws {
        let requests = Mutex(0)
        let server = LoopbackServer { _, responder in
            requests.withLock { $0 += 1 }
            responder.respond("403 Forbidden", "<Code>SignatureDoesNotMatch</Code>")
        }
        defer { server.close() }
        let store = try store(at: server)
        #expect(throws: DatabaseError.self) { try store.get("a") }
        let first = requests.withLock { $0 }
        #expect(first == 1, "the keys are the same")
        writeKeys("C")
        let error = #expect(throws: DatabaseError.self) { try store.get("a") }
        #expect(error?.code == .refused)
        let all = requests.withLock { $0 }
        #expect(all == 3, "once with the old ones, once with the new ones")
    }

    /// A file that is being written is no missing object.
    @Test func keysThatCannotBeReadAreNoMissingObject() throws {
        let server = LoopbackServer { _, responder in
            responder.respond("400 Bad Request", "<Code>ExpiredToken</Code>")
        }
        defer { server.close() }
        let store = try store(at: server)
        unlink("\(directory.path)/keys")
        let error = #expect(throws: DatabaseError.self) { try store.get("a") }
        #expect(error?.code == .refused)
        #expect(
            error?.message.contains("ExpiredToken") == true
                && error?.message.contains("keys") == true)
    }
}
