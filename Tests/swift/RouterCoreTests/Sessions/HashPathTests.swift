// Which executor runs a command on a hash that is not a table.

import KVBase
import ShardCore
import Testing

@testable import RouterCore

/// `TestHost` sets `hashes.convert`. Its nodes refuse programs, so these tests look only at the requests.
@Suite struct HashPathTests {
    private func send(_ commands: [String], at version: FormatVersion) -> (
        codes: [OperationCode], usesLegacy: Bool, host: TestHost
    ) {
        let host = TestHost(formatVersion: version)
        var codes: [OperationCode] = []
        host.willApply = { codes.append($0.code) }
        let client = host.connect()
        client.send(commands)
        host.run()
        return (codes, client.session?.executors.existing.inlineHashes != nil, host)
    }

    @Test(arguments: [
        (["HSET h:1 f v"], OperationCode.execute), (["HDEL h:1 f"], .execute),
        (["HGET h:1 f"], .query), (["HGETALL h:1"], .query),
        (["MULTI", "HINCRBY h:1 n 1", "HGET h:2 f", "EXEC"], .execute),
        (["KV.GET h:1 f"], .query), (["KV.LIST h:1"], .query),
    ])
    func conversionUsesProgramsFromVersion7(commands: [String], code: OperationCode) {
        let (old, new) = (send(commands, at: .sixth), send(commands, at: .seventh))
        #expect(old.usesLegacy && !old.codes.contains(code))
        #expect(!new.usesLegacy && new.codes == [code])
    }

    @Test(arguments: [false, true]) func aWriteAboveOneMiBGetsATable(isTransaction: Bool) {
        let value = String(repeating: "v", count: 600_000)
        let write = "HSET h:1 a \(value) b \(value)"
        let sent = send(isTransaction ? ["MULTI", write, "EXEC"] : [write], at: .seventh)
        #expect(!sent.usesLegacy && sent.codes == (isTransaction ? [.transact] : [.put, .put]))
        #expect(sent.host.tableRequests.count == 1)
    }

    @Test func aWriteAboveOneMiBWaitsForEarlierPrograms() {
        let host = TestHost(formatVersion: .seventh)
        var tablesBeforePop: Int?
        host.willApply = { [unowned host] in
            if $0.code == .execute { tablesBeforePop = host.tableRequests.count }
        }
        let value = String(repeating: "v", count: 600_000)
        host.connect().send(["LPOP h:1", "HSET h:1 a \(value) b \(value)"])
        host.run()
        #expect(tablesBeforePop == 0 && host.tableRequests.count == 1)
    }

    @Test func aKeyThatChangesItsShardWaitsForItsEarlierProgram() {
        let host = TestHost(formatVersion: .seventh)
        var programCount = 0
        host.willApply = { if $0.code == .execute { programCount += 1 } }
        host.isHolding = true
        let client = host.connect()
        func send(_ command: String, splitAt key: Unicode.Scalar?) {
            if let key { host.keyspaceSplit = UInt8(ascii: key) }
            host.publishMap()
            client.send([command])
            host.run()
        }
        send("HINCRBY g:1 n 1", splitAt: "m")
        send("HINCRBY g:1 n 1", splitAt: "c")
        #expect(programCount == 1)
        host.isHolding = false
        host.run()
        #expect(programCount == 2)

        // While the map stays the same, the shards do not wait for each other.
        host.isHolding = true
        send("HINCRBY a:1 n 1", splitAt: nil)
        send("HINCRBY g:1 n 1", splitAt: nil)
        #expect(programCount == 4)
    }

    @Test(arguments: [FormatVersion.fifth, .sixth, .seventh])
    func deletingOneKeyNeedsNoHashExecutor(version: FormatVersion) {
        let host = TestHost(formatVersion: version)
        let client = host.connect()
        #expect(host.exchange(client, "SET k v", "DEL k", "DEL k") == ["OK", "1", "0"])
        #expect(client.session?.executors.existing.inlineHashes == nil)
    }

    @Test func aDatabaseWithoutATableNeedsNoHashExecutor() {
        let host = TestHost(formatVersion: .seventh)
        let client = host.connect()
        let replies = host.exchange(client, "SELECT 3", "HEXISTS h f", "HLEN h", "HDEL h f")
        #expect(replies == ["OK", "0", "0", "0"])
        #expect(client.session?.executors.existing.inlineHashes == nil)
    }

    @Test(arguments: [FormatVersion.sixth, .seventh])
    func aQueuedScanOfAHashThatBecameATableAndWasDroppedFindsNothing(version: FormatVersion) {
        let host = TestHost(formatVersion: version)
        let client = host.connect()
        #expect(host.exchange(client, "MULTI", "HSET t a 1", "HLEN h:1").last == "QUEUED")
        host.claim("h:1")
        host.publishMap()
        host.willApply = { [unowned host] _ in
            host.dropTable("h:1")
            host.publishMap()
        }
        #expect(host.exchange(client, "EXEC") == ["[1 0]"])
    }

    @Test func aTransactionWithKVCommandsThatSpansGroupsIsReported() {
        let host = TestHost(formatVersion: .seventh)
        _ = host.exchange(host.connect(), "MULTI", "KV.GET h:1 f", "HSET t z 1", "EXEC")
        host.run()
        #expect(host.linkReports.flatMap { $0 }.map(\.isRefused) == [true])
    }

    @Test func plainCommandsCreateNoExecutor() throws {
        let host = TestHost(formatVersion: .seventh)
        let client = host.connect()
        _ = host.exchange(client, "PING", "SET k v", "GET k", "HSET t f v", "CLIENT LIST")
        let existing = try #require(client.session).executors.existing
        #expect(existing.programs == nil && existing.evaluator == nil && existing.pubSub == nil)
    }
}
