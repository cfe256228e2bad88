// That every command says what its user must be allowed.

import KVBase
import RESP
import SecurityCore
import Testing

@testable import SessionCore

@Suite struct CommandAccessTests {
    /// The compiler wants `access` of each command; here it has to fit what else the command says.
    @Test func whoNamesSomethingSaysWhatItDoesWithIt() {
        for spec in CommandTable.specs {
            switch spec.access {
            case .names(let rights, let perhaps):
                #expect(spec.keyPosition > 0 && !rights.isEmpty, "\(spec.name)")
                #expect(rights.isDisjoint(with: perhaps), "\(spec.name)")
            case .pair(let first, let second):
                #expect(spec.keyPositions(in: 3) == [1, 2], "\(spec.name)")
                #expect(!first.isEmpty && !second.isEmpty, "\(spec.name)")
            case .nothing, .allNames, .clients, .role:
                #expect(spec.keyPosition == 0, "\(spec.name) names something")
                #expect(!spec.id.isWalk || spec.access == .allNames, "\(spec.name) looks at all")
            }
            // Whoever has not said who it is may do nothing that rights are about.
            #expect(!spec.isOpen || spec.access == .nothing, "\(spec.name)")
        }
    }

    /// What is told of a command and what it may do are one thing: a reader changes nothing.
    @Test func readersNeedNoRightToWrite() {
        for spec in CommandTable.specs where !spec.isWrite {
            guard case .names(let rights, let perhaps) = spec.access else { continue }
            #expect(rights == .read && perhaps.isEmpty, "\(spec.name)")
        }
        for spec in CommandTable.specs where spec.id.operationClass == .get {
            #expect(!spec.isWrite, "\(spec.name)")
        }
        for spec in CommandTable.specs where spec.id.answersFormerValue {
            #expect(spec.rights(onName: 0).isSuperset(of: [.read, .write]), "\(spec.name)")
        }
        for spec in CommandTable.specs where spec.id.makesHash {
            guard case .names(_, let perhaps) = spec.access else { continue }
            #expect(perhaps.contains(.create), "\(spec.name)")
        }
    }

    @Test func theDataPathAsksForEnough() {
        let names = [
            "hset", "hget", "kv.put", "kv.get", "hdel", "hexists", "kv.del", "get", "set", "incr",
        ]
        for name in names {
            let rights = CommandTable.find(name)?.rights(onName: 0)
            #expect(rights?.isSubset(of: CommandTable.dataPathRights) == true, "\(name)")
        }
    }
}
