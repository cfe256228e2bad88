// Pipelines, waiting commands and transactions.

import KVBase
import ShardCore
import Testing

@testable import RouterCore

@Suite struct SessionOrderTests {
    private let host = TestHost()

    @Test func repliesWaitForTheOldestCommand() throws {
        let client = host.connect()
        host.isHolding = true
        #expect(host.exchange(client, "HSET t a 1", "PING", "HGET t z", "HGET t a") == [])
        #expect(host.sentFrames.count == 2, "one frame per node")
        try #require(host.responses.count == 3)
        for index in [2, 1] { host.deliverResponse(index) }
        #expect(host.exchange(client) == [])
        host.deliverResponse(0)
        #expect(host.exchange(client) == ["1", "PONG", "nil", "1"])
    }

    @Test func eachCommandHasItsOwnLatency() {
        let client = host.connect()
        host.isHolding = true
        #expect(host.exchange(client, "GET a", "GET b") == [])
        host.wait(.milliseconds(20))
        #expect(host.exchange(client, "GET c") == [])
        while !host.responses.isEmpty { host.deliverResponse(0) }
        host.run()
        #expect(host.commandLatencies == [.milliseconds(20), .milliseconds(20), .zero])
    }

    @Test func silentNodesTimeOutAndLateResponsesAreDropped() {
        let client = host.connect()
        host.isHolding = true
        client.send(["GET a", "SET b 1", "PING"])
        host.wait(.seconds(6))
        #expect(client.takeReplies() == ["-UNAVAILABLE", "-UNKNOWN", "PONG"])
        host.isHolding = false
        #expect(host.exchange(client, "GET b") == ["1"])
    }

    @Test(arguments: [
        "KV.PUT new k v IF ABSENT", "KV.DEL new k IF 0000000000000001-00000000-00000001",
    ])
    func aControllerTimeoutFailsTheWholeTransaction(command: String) {
        // At this format version, the router confirms its map before it refuses such a condition.
        let host = TestHost(formatVersion: .lowest)
        let client = host.connect()
        #expect(host.exchange(client, "SET b old") == ["OK"])
        host.controllersSilentSince = host.now
        host.isHolding = true
        client.send(["GET a", "MULTI", "SET b new", command, "EXEC"])
        host.run()
        host.wait(.seconds(6))
        host.isHolding = false
        #expect(host.exchange(client).last == "-UNAVAILABLE")
        #expect(host.exchange(client, "GET b") == ["old"])
    }

    @Test func clientsShareTheCreationOfADatabase() {
        let host = TestHost.withPrograms(hasKeys: false)
        host.isHolding = true
        let clients = ["a", "b"].map { key in
            host.connect { $0.send(["HSET new \(key) \(key)", "HGET new \(key)"]) }
        }
        host.run()
        while !host.responses.isEmpty { host.deliverResponse(0) }
        host.run()
        host.isHolding = false
        #expect(clients.map { host.exchange($0) } == [["1", "a"], ["1", "b"]])
        #expect(host.tableRequests.count { if case .create = $0 { true } else { false } } == 1)
    }

    @Test func aFailedCreationFailsOnlyItsCommand() {
        let host = TestHost(hasKeys: false)
        host.controllerError = DatabaseError(.unknownOutcome, "no response")
        #expect(host.exchange(host.connect(), "SET new 1", "PING") == ["-UNAVAILABLE", "PONG"])
    }

    @Test func repliesCanBeTurnedOff() {
        let replies = host.exchange(
            host.connect(), "INCR a", "CLIENT REPLY OFF", "INCR a", "CLIENT REPLY ON", "INCR a")
        #expect(replies == ["1", "OK", "3"])
    }

    @Test func anotherClientsWriteAbortsOneExec() {
        let client = host.connect()
        #expect(host.exchange(client, "WATCH a", "MULTI", "INCR a") == ["OK", "OK", "QUEUED"])
        #expect(host.exchange(host.connect(), "SET a 5") == ["OK"])
        #expect(host.exchange(client, "EXEC") == ["nil"])
        #expect(host.exchange(client, "MULTI", "INCR a", "EXEC").last == "[6]")
    }

    @Test func aFailedWatchAbortsExec() {
        host.nodeErrors = [.storageFailed]
        #expect(host.exchange(host.connect(), "WATCH a", "MULTI", "INCR a", "EXEC").last == "nil")
        #expect(host.store.writeCount == 0)
    }

    @Test func execStartsOverAfterAnEpochChange() {
        host.nodeErrors = [.staleEpoch]
        let client = host.connect { $0.send(["MULTI", "PING", "INCR a", "EXEC", "GET a"]) }
        host.wait(.seconds(1))
        #expect(client.takeReplies() == ["OK", "QUEUED", "QUEUED", "[PONG 1]", "1"])
    }

    @Test func execStartsOverAfterCreatingADatabase() {
        let host = TestHost.withPrograms(hasKeys: false)
        let replies = host.exchange(
            host.connect(), "MULTI", "INCR a", "HSET new k v", "EXEC", "GET a", "HGET new k")
        #expect(replies.dropFirst(4) == ["1", "v"])
        #expect(host.store.writeCount == 2)
    }

    @Test func aTransactionAcrossGroupsSendsNothing() {
        let replies = host.exchange(
            host.connect(), "MULTI", "HSET t a 1", "HSET t z 1", "EXEC", "PING")
        #expect(replies == ["OK", "QUEUED", "QUEUED", "-ERR", "PONG"])
        #expect(host.sentFrames.isEmpty)
    }
}
