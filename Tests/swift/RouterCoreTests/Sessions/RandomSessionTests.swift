// Random pipelines against a sequential model, with any fragmentation of the input and any order of responses.

import KVBase
import Testing

@testable import RouterCore

/// The commands of one client, on keys of its own, and the replies that running them one by one gives.
private struct Script {
    private(set) var commands = ["AUTH secret"]
    private(set) var replies = ["OK"]
    private let client: Int
    private var generator: SeededRandom
    private var values: [String: Int] = [:]

    init(client: Int, generator: SeededRandom) {
        self.client = client
        self.generator = generator
        for _ in 0..<60 { addStep() }
    }

    private mutating func pick(_ choices: String...) -> String {
        choices[Int(generator.below(UInt64(choices.count)))]
    }

    private func text(_ key: String) -> String { values[key].map(String.init) ?? "nil" }

    private mutating func add(_ command: String, _ reply: String?) {
        commands.append(command)
        if let reply { replies.append(reply) }
    }

    private mutating func addStep() {
        switch generator.below(16) {
        case 0, 1: addTransaction()
        case 2: add("AUTH wrong", "-WRONGPASS")
        case 3: add(pick("NOSUCH", "GET", "EXEC"), "-ERR")
        case 4:
            add("CLIENT REPLY SKIP", nil)
            add(dataCommand(inOneGroup: false).command, nil)
        default:
            let (command, reply) = dataCommand(inOneGroup: false)
            add(command, reply)
        }
    }

    private mutating func dataCommand(inOneGroup: Bool) -> (command: String, reply: String) {
        let (key, other) = ("\(pick("a", "b"))\(client)", "c\(client)")
        // A table on two nodes, and two inline hashes.
        let hash = inOneGroup ? pick("t", "h:\(client)") : pick("t", "h:\(client)", "new\(client)")
        let field = "\(hash) \(inOneGroup ? "a" : pick("a", "z"))\(client)"
        let value = commands.count
        switch generator.below(10) {
        case 0: return ("GET \(key)", text(key))
        case 1:
            values[key] = value
            return ("SET \(key) \(value)", "OK")
        case 2:
            values[key, default: 0] += 1
            return ("INCR \(key)", text(key))
        case 3: return ("DEL \(key)", values.removeValue(forKey: key) == nil ? "0" : "1")
        case 4: return ("MGET \(key) \(other)", "[\(text(key)) \(text(other))]")
        case 5:
            (values[key], values[other]) = (value, -value)
            return ("MSET \(key) \(value) \(other) \(-value)", "OK")
        case 6: return ("HGET \(field)", text(field))
        case 7:
            let isNew = values.updateValue(value, forKey: field) == nil
            return ("HSET \(field) \(value)", isNew ? "1" : "0")
        case 8:
            let (low, high) = ("a\(client)", inOneGroup ? "b" : "z\(client)")
            return ("HMGET t \(high) \(low)", "[\(text("t " + high)) \(text("t " + low))]")
        default: return ("ECHO \(value)", "\(value)")
        }
    }

    private mutating func addTransaction() {
        let ending = pick("commit", "commit", "conflict", "discard", "error")
        if ending == "conflict" || generator.chance(1, in: 2) { add("WATCH w\(client)", "OK") }
        if ending == "conflict" { add("SET w\(client) 1", "OK") }
        add("MULTI", "OK")
        if ending == "error" { add("NOSUCH", "-ERR") }
        let before = values
        var results: [String] = []
        for _ in 0..<generator.below(5) {
            let (command, reply) = dataCommand(inOneGroup: true)
            add(command, "QUEUED")
            results.append(reply)
        }
        if ending != "commit" { values = before }
        switch ending {
        case "commit": add("EXEC", "[\(results.joined(separator: " "))]")
        case "conflict": add("EXEC", "nil")
        case "discard": add("DISCARD", "OK")
        default: add("EXEC", "-EXECABORT")
        }
    }
}

@Suite struct RandomSessionTests {
    /// Three clients at a time. Some disconnect in mid-pipeline, and their successors reuse their client numbers.
    private func run(seed: UInt64) -> TestHost {
        let host = TestHost.withPrograms(seed: seed) { $0.password = Bytes("secret".utf8) }
        var scripts = (0..<6).map { Script(client: $0, generator: host.generator.fork()) }
        var running: [(client: TestClient, script: Script)] = []
        repeat {
            if running.count < 3, let script = scripts.popLast() {
                running.append((host.connect { $0.send(script.commands + ["QUIT"]) }, script))
            } else if !scripts.isEmpty, host.generator.chance(1, in: 30) {
                let (client, script) = running.removeFirst()
                client.close()
                #expect((script.replies + ["OK"]).starts(with: client.takeReplies()))
            }
        } while host.turn(fragmented: true) || !scripts.isEmpty
        for (client, script) in running {
            #expect(client.takeReplies() == script.replies + ["OK"], "\(script.commands)")
        }
        #expect(host.router.isIdle)
        #expect(host.router.clients.inputBudget.total == InputBudget.Share())
        return host
    }

    @Test(arguments: 1...UInt64(60))
    func repliesMatchSequentialExecution(seed: UInt64) {
        #expect(run(seed: seed).store.writeCount > 0)
    }

    @Test func aSeedRepeatsExactly() {
        #expect(run(seed: 7).sentFrames == run(seed: 7).sentFrames)
    }
}
