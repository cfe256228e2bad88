// Lua as the engine of a node's scripts.

import Cryptography
import KVBase
import LeaderCommands
import LuaScripts
import RESP
import Threads

final class LuaEngine: ScriptEngine {
    private let interpreter = LuaInterpreter { SHA1.digest($0) }
    /// Extra CPU time added to the interpreter's timer in a simulation, where real CPU time must not decide anything.
    /// It is zero otherwise.
    private let timerSlack = Host.virtual == nil ? Nanoseconds.zero : .seconds(10)

    /// Ends the running script, and all later ones. Any thread may call it.
    func interrupt() { interpreter.interrupt() }

    /// Frees the Lua state, so that this is not left to the thread that releases the engine.
    func freeMemory() { interpreter.freeMemory() }

    func sha1(_ bytes: UnsafeRawBufferPointer) -> Bytes { SHA1.digest(bytes) }

    func check(_ source: UnsafeRawBufferPointer, within budget: ProgramBudget) -> String? {
        defer { budget.endScript() }
        let outcome = interpreter.compile(source) { allowance(using: $0, of: budget) }
        if case .invalid(let message) = outcome { return message }
        switch convert(outcome, budget) {
        case .reply: return nil
        case .exceeded(let limit): return limit
        case .aborted: return "the compilation was aborted"
        }
    }

    func declaresNoWrites(_ source: UnsafeRawBufferPointer) -> Bool {
        LuaInterpreter.declaresNoWrites(source)
    }

    func run(
        _ source: UnsafeRawBufferPointer, keys: [UnsafeRawBufferPointer],
        arguments: [UnsafeRawBufferPointer], version: RESPVersion, seed: UInt64,
        within budget: ProgramBudget, call: (UnsafeRawBufferPointer, RESPVersion) -> Bytes?
    ) -> ScriptOutcome {
        defer { budget.endScript() }
        interpreter.replyBytesMax = budget.replyBytesMax
        let outcome = interpreter.run(
            source, keys: keys, arguments: arguments, version: version, seed: seed,
            allowance: { allowance(using: $0, of: budget) }, call: call)
        return convert(outcome, budget)
    }

    private func allowance(using byteCount: Int, of budget: ProgramBudget) -> ProgramLimits? {
        guard var allowance = budget.allowance(ofScriptUsing: byteCount) else { return nil }
        allowance.cpuTime = allowance.cpuTime + timerSlack
        return allowance
    }

    private func convert(_ outcome: LuaOutcome, _ budget: ProgramBudget) -> ScriptOutcome {
        switch outcome {
        case .reply(let reply): return .reply(reply)
        case .invalid(let message): return .reply(Bytes("-ERR \(message)\r\n".utf8))
        case .exceeded(let limit): return .exceeded(limit)
        case .outOfTime: budget.didExceed(.time)
        case .outOfMemory: budget.didExceed(.memory)
        case .aborted: break
        }
        return .aborted
    }
}
