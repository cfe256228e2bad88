// Runs the scripts of EVAL in a sandbox, within an allowance of CPU time and memory.

import CLua
import KVBase
import RESP

public enum LuaOutcome: Equatable, Sendable {
    /// The script's reply, encoded in the requested RESP version. A runtime error is an error reply.
    case reply(Bytes)
    /// The script does not compile. The text is a one-line error message, without the `ERR` prefix.
    case invalid(String)
    /// The script reached the limit that the text describes. Its writes must be discarded, as also after `outOfTime`,
    /// `outOfMemory` and `aborted`.
    case exceeded(String)
    case outOfTime
    case outOfMemory
    /// The `allowance` or `call` closure of `LuaInterpreter.run` returned nil.
    case aborted
}

/// Runs Lua scripts, on one thread at a time. They share a Lua state, but cannot affect each other.
public final class LuaInterpreter {
    /// A callback that receives the bytes that the script uses, and returns its remaining CPU time and the most bytes
    /// that it may use, or nil to abort it. It is called at the start, after each command and every few microseconds.
    public typealias Allowance = (_ usedBytes: Int) -> ProgramLimits?

    /// The state that the C sandbox's callbacks need during one run of a script.
    private struct Host {
        let interpreter: LuaInterpreter
        let allowance: Allowance
        let call: (UnsafeRawBufferPointer, RESPVersion) -> Bytes?

        func renewAllowance() -> Bool {
            let sandbox = interpreter.sandbox
            guard let renewed = allowance(Int(clua_memory(sandbox))) else { return false }
            clua_allow(sandbox, clua_allowance(renewed))
            return true
        }
    }

    /// The most bytes in a script's reply.
    public var replyBytesMax = Limits.programBytesMax

    private let sandbox: OpaquePointer
    private let sha1: (UnsafeRawBufferPointer) -> Bytes

    /// Creates an interpreter whose Lua state is made on first use. `sha1` must return a digest of 20 raw bytes.
    public init(sha1: @escaping (UnsafeRawBufferPointer) -> Bytes) {
        sandbox = clua_create()
        self.sha1 = sha1
    }

    deinit { clua_destroy(sandbox) }

    /// Whether the script has a valid shebang with the flag `no-writes`.
    public static func declaresNoWrites(_ source: UnsafeRawBufferPointer) -> Bool {
        (try? Shebang(of: source))?.declaresNoWrites ?? false
    }

    /// Makes the running script, and any later one, end within milliseconds. Any thread may call it.
    public func interrupt() { clua_interrupt(sandbox) }

    /// Frees the Lua state with its compiled scripts. The next run makes a new one.
    public func freeMemory() { clua_free_memory(sandbox) }

    /// Compiles a script without running it. Returns an empty `.reply` if it compiles.
    public func compile(_ source: UnsafeRawBufferPointer, allowance: Allowance) -> LuaOutcome {
        var request = clua_request()
        request.compile_only = true
        return perform(source, request, allowance: allowance) { _, _ in nil }
    }

    /// Runs a script. `call` executes each command that the script issues: it gets a RESP array of bulk strings and the
    /// version that `redis.setresp` chose, and returns the encoded reply, or nil to abort the script. `call` is never
    /// interrupted, and must not run a script.
    public func run(
        _ source: UnsafeRawBufferPointer, keys: [UnsafeRawBufferPointer],
        arguments: [UnsafeRawBufferPointer], version: RESPVersion, seed: UInt64,
        allowance: Allowance, call: (UnsafeRawBufferPointer, RESPVersion) -> Bytes?
    ) -> LuaOutcome {
        var all: [clua_bytes] = []
        all.reserveCapacity(keys.count + arguments.count)
        for key in keys { all.append(clua_bytes(key)) }
        for argument in arguments { all.append(clua_bytes(argument)) }
        return all.withUnsafeBufferPointer { all in
            var request = clua_request()
            request.arguments = all.baseAddress
            request.key_count = keys.count
            request.argument_count = arguments.count
            request.version = Int32(version.rawValue)
            request.seed = seed
            return perform(source, request, allowance: allowance, call: call)
        }
    }

    private func perform(
        _ source: UnsafeRawBufferPointer, _ request: clua_request, allowance: Allowance,
        call: (UnsafeRawBufferPointer, RESPVersion) -> Bytes?
    ) -> LuaOutcome {
        guard source.count <= Limits.valueBytesMax else {
            return .exceeded(
                "script exceeded the source size limit of \(Limits.valueBytesMax) bytes")
        }
        guard let initial = allowance(0) else { return .aborted }
        var request = request
        request.allowance = clua_allowance(initial)
        request.source = clua_bytes(source)
        request.reply_bytes_max = replyBytesMax
        do {
            request.code_offset = try Shebang(of: source).codeOffset
        } catch {
            return .invalid(error.message)
        }
        var output = clua_bytes()
        let outcome = withoutActuallyEscaping(allowance) { allowance in
            withoutActuallyEscaping(call) { call in
                var host = Host(interpreter: self, allowance: allowance, call: call)
                return withUnsafeMutablePointer(to: &host) { host in
                    var callbacks = Self.callbacks(to: host)
                    return clua_run(sandbox, &request, &callbacks, &output)
                }
            }
        }
        switch outcome {
        case CLUA_REPLY: return .reply(Bytes(output.buffer))
        case CLUA_INVALID:
            return .invalid("Error compiling script (new function): \(output.line)")
        case CLUA_OUT_OF_TIME: return .outOfTime
        case CLUA_OUT_OF_MEMORY: return .outOfMemory
        case CLUA_REPLY_TOO_LARGE: return .exceeded("script exceeded the reply size limit")
        case CLUA_NO_TIMER: return .exceeded("script cannot run without a CPU timer")
        default: return .aborted
        }
    }

    private static func callbacks(to host: UnsafeMutablePointer<Host>) -> clua_host {
        clua_host(
            context: host,
            sha1: { context, input, digest in
                let host = context!.assumingMemoryBound(to: Host.self).pointee
                let bytes = host.interpreter.sha1(input.buffer)
                digest!.update(from: bytes, count: min(bytes.count, 20))
            },
            proceed: { $0!.assumingMemoryBound(to: Host.self).pointee.renewAllowance() },
            call: { context, command, version in
                let host = context!.assumingMemoryBound(to: Host.self).pointee
                guard let reply = host.call(command.buffer, version == 3 ? .three : .two),
                    host.renewAllowance()
                else { return false }
                reply.withUnsafeBytes { clua_set_reply(host.interpreter.sandbox, clua_bytes($0)) }
                return true
            })
    }
}

extension clua_allowance {
    fileprivate init(_ limits: ProgramLimits) {
        self.init(nanoseconds: Int64(limits.cpuTime.count), bytes: Int64(limits.memoryBytes))
    }
}

extension clua_bytes {
    fileprivate init(_ buffer: UnsafeRawBufferPointer) {
        self.init(start: buffer.baseAddress, count: buffer.count)
    }

    fileprivate var buffer: UnsafeRawBufferPointer { .init(start: start, count: count) }

    /// The first 1,024 bytes as one line. A compiler's message quotes a token, which can be long and span lines.
    fileprivate var line: String {
        let space = UInt8(ascii: " ")
        return String(decoding: buffer.prefix(1024).map { max($0, space) }, as: UTF8.self)
    }
}
