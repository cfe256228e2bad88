// Every data command with valid and invalid arguments, against the assertions of the production code.

import KVBase
import RedisCommands
import Testing

@testable import RouterCore

@Suite struct CommandSweepTests {
    private static let tails = [
        "", "0", "a", "-2", "a 1", "1 1", "a 1 b", "a 1 z 2", "1 GET", "a STALE 1s",
        "a 1 IF ABSENT",
        "FIELDS 1 a", "9 FIELDS 2 a z", "FXX FIELDS 1 x 1", "-9223372036854775808",
        "9223372036854775807 -9223372036854775808",
    ]

    @Test(arguments: ["t", "inline:1", "string", "missing:1", "converted:1"], [false, true])
    func eachCommandGetsOneReply(key: String, isInTransaction: Bool) {
        sweep(key, isInTransaction: isInTransaction) { _ in TestHost(formatVersion: .lowest) }
        // Commands on collections could block.
        sweep(key, isInTransaction: isInTransaction) {
            $0.traits.handler == .program ? TestHost() : TestHost.withPrograms()
        }
    }

    private func sweep(_ key: String, isInTransaction: Bool, on makeHost: (CommandID) -> TestHost) {
        for id in CommandTable.ids where id.traits.usesRecords {
            let host = makeHost(id)
            let client = host.connect()
            _ = host.exchange(client, "HSET t a 1 z 2", "HSET inline:1 a 1", "SET string 1")
            host.claim("converted:1")
            let name = id.spec.name.split(separator: "|").joined(separator: " ")
            var commands = [name] + Self.tails.map { "\(name) \(key) \($0)" }
            if isInTransaction { commands = commands.flatMap { ["MULTI", $0, "EXEC"] } }
            client.send(commands + ["PING"])
            host.wait(.milliseconds(100))
            let replies = client.takeReplies()
            #expect(replies.count == commands.count + 1 && replies.last == "PONG", "\(name)")
        }
    }
}
