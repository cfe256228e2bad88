// Transactions that a router queues before it knows the cluster's format version.

import KVBase
import SecurityCore
import ShardCore
import Testing

@testable import RouterCore

@Suite struct StartingRouterTests {
    /// Queues `command` on a router without a map, and sends EXEC once the router knows that the cluster is at format
    /// version 5. Returns the reply to EXEC, and the replies to another MULTI with the same command, as RESP text.
    private func replies(queueing command: String) -> (exec: String, again: String) {
        // The host's own router has a map from the start, so the test needs another one.
        let host = TestHost()
        let router = Router(
            host: host, settings: RouterSettings(), security: SecurityState(), seed: 2)
        let client = TestClient()
        let session = router.openSession(on: client)
        client.session = session
        defer {
            client.session = nil
            router.clients.removeAll()
            withExtendedLifetime(host) {}
        }
        func exchange(_ commands: [String]) -> String {
            client.send(commands)
            client.deliverInput(atMost: 1_024)
            return String(decoding: session.pipeline.replies.takeReady(), as: UTF8.self)
        }
        let queued = exchange(["MULTI", command])
        #expect(queued == "+OK\r\n+QUEUED\r\n")
        router.raiseFormatVersion(to: .fifth)
        _ = router.apply(MapUpdate(isFull: true, from: .none, to: Revision(1), changes: []))
        let exec = exchange(["EXEC"])
        let again = exchange(["MULTI", command])
        return (exec, again)
    }

    @Test(arguments: ["RENAME a b", "RENAMENX a b", "COPY a b", "MSETNX a 1 b 2"])
    func execGivesTheRefusalThatQueueingWouldHaveGiven(command: String) {
        let (exec, again) = replies(queueing: command)
        let expected = "+OK\r\n" + exec
        #expect(exec.hasPrefix("-"))
        #expect(again == expected)
    }

    @Test func aCommandOnACollectionStillNeedsFormatVersion6() {
        let exec = replies(queueing: "LPUSH a b").exec
        let ending = ProgramExecutor.needsFormatVersion6.message + "\r\n"
        #expect(exec.hasSuffix(ending))
    }
}
