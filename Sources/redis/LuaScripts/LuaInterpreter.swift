// Runs the scripts of EVAL in a sandbox, within limits of instructions, memory and CPU time.

import CLua
import KVBase
import RESP

public enum LuaOutcome: Equatable, Sendable {
    /// The script's reply, encoded in the requested RESP version. Compile and runtime errors are error replies.
    case reply(Bytes)
    /// The script reached the limit that the text names. Its writes must be discarded.
    case exceeded(String)
    /// The script was aborted, because the `call` closure of `run` returned nil.
    case aborted
}

/// Runs Lua scripts, on one thread at a time. They share a Lua state, but cannot affect each other.
public final class LuaInterpreter {
    /// What the callbacks of one run need.
    private struct Host {
        let interpreter: LuaInterpreter
        let call: (UnsafeRawBufferPointer, RESPVersion) -> Bytes?
    }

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

    /// Compiles a script without running it. Returns the error as one line without the code `ERR`, or nil.
    public func check(_ source: UnsafeRawBufferPointer) -> String? {
        var request = clua_request()
        request.compile_only = true
        switch perform(source, request, call: { _, _ in nil }) {
        case .invalid(let message), .ran(.exceeded(let message)): return message
        case .ran: return nil
        }
    }

    /// Runs a script. `call` executes each command that it issues: it gets a RESP array of bulk strings and the version
    /// that `redis.setresp` chose, and returns the encoded reply, or nil to abort the script. `call` must not run a
    /// script. Its CPU time counts toward the limit, but it is never interrupted.
    public func run(
        _ source: UnsafeRawBufferPointer, keys: [UnsafeRawBufferPointer],
        arguments: [UnsafeRawBufferPointer], version: RESPVersion, seed: UInt64,
        call: (UnsafeRawBufferPointer, RESPVersion) -> Bytes?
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
            switch perform(source, request, call: call) {
            case .invalid(let message): return .reply(Bytes("-ERR \(message)\r\n".utf8))
            case .ran(let outcome): return outcome
            }
        }
    }

    private enum Attempt {
        case invalid(String)
        case ran(LuaOutcome)
    }

    private func perform(
        _ source: UnsafeRawBufferPointer, _ request: clua_request,
        call: (UnsafeRawBufferPointer, RESPVersion) -> Bytes?
    ) -> Attempt {
        guard source.count <= Limits.valueBytesMax else {
            return .ran(.exceeded("script exceeded the source size limit"))
        }
        var request = request
        request.source = clua_bytes(source)
        request.reply_bytes_max = Limits.programBytesMax
        do {
            request.code_offset = try Shebang(of: source).codeOffset
        } catch {
            return .invalid(error.message)
        }
        var output = clua_bytes()
        let outcome = withoutActuallyEscaping(call) { call in
            var host = Host(interpreter: self, call: call)
            return withUnsafeMutablePointer(to: &host) { host in
                var callbacks = Self.callbacks(to: host)
                return clua_run(sandbox, &request, &callbacks, &output)
            }
        }
        switch outcome {
        case CLUA_REPLY: return .ran(.reply(Bytes(output.buffer)))
        case CLUA_INVALID:
            return .invalid("Error compiling script (new function): \(output.line)")
        case CLUA_EXCEEDED: return .ran(.exceeded(output.line))
        default: return .ran(.aborted)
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
            call: { context, command, version in
                let host = context!.assumingMemoryBound(to: Host.self).pointee
                guard let reply = host.call(command.buffer, version == 3 ? .three : .two) else {
                    return false
                }
                reply.withUnsafeBytes { clua_set_reply(host.interpreter.sandbox, clua_bytes($0)) }
                return true
            })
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
