import KVBase
import LuaScripts
import RESP

/// Runs scripts in one interpreter, against a host that gives a fixed answer.
final class Runner {
    /// Its digest is twenty times the input's length.
    let interpreter = LuaInterpreter { Bytes(repeating: UInt8($0.count & 255), count: 20) }
    /// The CPU time is generous, so that an outcome depends on the machine's speed only in tests that lower it.
    var limits = ProgramLimits(cpuTime: .seconds(30), memoryBytes: 64 << 20)
    /// How often a run may ask for its allowance before it is aborted.
    var renewalsMax = 6_000
    var response: String? = "+OK\r\n"
    private(set) var commands: [String] = []
    private(set) var versions: [RESPVersion] = []

    func outcome(
        _ source: String, keys: [String] = [], arguments: [String] = [],
        version: RESPVersion = .two, seed: UInt64 = 1
    ) -> LuaOutcome {
        let buffers = ([source] + keys + arguments).map { text in
            let buffer = UnsafeMutableRawBufferPointer.allocate(
                byteCount: text.utf8.count, alignment: 1)
            buffer.copyBytes(from: Bytes(text.utf8))
            return UnsafeRawBufferPointer(buffer)
        }
        defer { for buffer in buffers { buffer.deallocate() } }
        var renewals = 0
        return interpreter.run(
            buffers[0], keys: Array(buffers.dropFirst().prefix(keys.count)),
            arguments: buffers.suffix(arguments.count), version: version, seed: seed
        ) { _ in
            renewals += 1
            return renewals <= renewalsMax ? limits : nil
        } call: { command, version in
            commands.append(String(decoding: command, as: UTF8.self))
            versions.append(version)
            return response.map { Bytes($0.utf8) }
        }
    }

    /// The reply with a space for each line break, or a description of another outcome.
    func reply(_ source: String, version: RESPVersion = .two, seed: UInt64 = 1) -> String {
        let outcome = outcome(source, version: version, seed: seed)
        if case .invalid(let message) = outcome { return "-ERR \(message)" }
        guard case .reply(let bytes) = outcome else { return "\(outcome)" }
        return String(decoding: bytes, as: UTF8.self).split(separator: "\r\n").joined(
            separator: " ")
    }
}
