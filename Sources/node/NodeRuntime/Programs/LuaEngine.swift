// Lua as the engine of a node's scripts.

import Cryptography
import KVBase
import LeaderCommands
import LuaScripts
import RESP

final class LuaEngine: ScriptEngine {
    private let interpreter = LuaInterpreter { SHA1.digest($0) }

    func sha1(_ bytes: UnsafeRawBufferPointer) -> Bytes { SHA1.digest(bytes) }

    func check(_ source: UnsafeRawBufferPointer) -> String? { interpreter.check(source) }

    func declaresNoWrites(_ source: UnsafeRawBufferPointer) -> Bool {
        LuaInterpreter.declaresNoWrites(source)
    }

    func run(
        _ source: UnsafeRawBufferPointer, keys: [UnsafeRawBufferPointer],
        arguments: [UnsafeRawBufferPointer], version: RESPVersion, seed: UInt64,
        call: (UnsafeRawBufferPointer, RESPVersion) -> Bytes?
    ) -> ScriptOutcome {
        let outcome = interpreter.run(
            source, keys: keys, arguments: arguments, version: version, seed: seed, call: call)
        return switch outcome {
        case .reply(let reply): .reply(reply)
        case .exceeded(let limit): .exceeded(limit)
        case .aborted: .aborted
        }
    }
}
