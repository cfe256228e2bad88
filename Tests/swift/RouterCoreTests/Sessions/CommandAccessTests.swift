// That every command says what its user must be allowed.

import KVBase
import RESP
import RedisCommands
import SecurityCore
import Testing

@testable import RouterCore

@Suite struct CommandAccessTests {
    /// The compiler wants `access` of each command; here it has to fit what else the command says.
    @Test func whoNamesSomethingSaysWhatItDoesWithIt() {
        for id in CommandTable.ids {
            let spec = id.spec
            switch spec.access {
            case .names(let permissions, let perhaps):
                #expect(spec.keyPosition > 0 || spec.findKeys != nil, "\(spec.name)")
                #expect(!permissions.isEmpty, "\(spec.name)")
                #expect(permissions.isDisjoint(with: perhaps), "\(spec.name)")
            case .pair(let first, let second):
                let start = spec.keyPosition
                let positions = spec.keyPositions(in: start + 2).map(Array.init)
                #expect(positions == [start, start + 1] || spec.findKeys != nil, "\(spec.name)")
                #expect(!first.isEmpty && !second.isEmpty, "\(spec.name)")
            case .nothing, .allNames, .everywhere, .clients, .role:
                #expect(
                    spec.keyPosition == 0 && spec.findKeys == nil, "\(spec.name) names something")
                #expect(
                    id.traits.handler != .scan || spec.access == .allNames,
                    "\(spec.name) looks at all")
            }
            // Whoever has not said who it is may do nothing that rights are about.
            #expect(!spec.isOpen || spec.access == .nothing, "\(spec.name)")
        }
    }

    /// What is told of a command and what it may do are one thing: a reader changes nothing.
    @Test func readersNeedNoRightToWrite() {
        for spec in CommandTable.specs where !spec.isWrite {
            guard case .names(let permissions, let perhaps) = spec.access else { continue }
            #expect(permissions == .read && perhaps.isEmpty, "\(spec.name)")
        }
        let variants = CommandTable.ids.flatMap { $0.definition.variantIDs.map(CommandID.init) }
        for id in CommandTable.ids + variants where id.traits.usesRecords {
            let (spec, traits) = (id.spec, id.traits)
            // SCRIPT LOAD checks for itself whether its user may store anything.
            let isWrite = spec.isWrite || spec.name == "script|load"
            #expect(
                isWrite == [.put, .delete].contains(traits.operationClass), "\(spec.name)")
            #expect(
                !traits.returnsValues || spec.permissions(onName: 0).contains(.read), "\(spec.name)"
            )
        }
    }

    @Test func commandsThatCanAddAFieldMayCreateTheHash() {
        let names = CommandTable.ids.filter { $0.traits.createsHash }.map { $0.spec.name }
        #expect(
            Set(names) == [
                "hset", "hmset", "hsetnx", "hincrby", "hincrbyfloat", "hsetex", "kv.put",
            ])
    }
}
