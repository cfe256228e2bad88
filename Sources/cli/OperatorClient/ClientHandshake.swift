// The handshake and frame reading of command-line clients.

import Cryptography
import Glibc
import KVBase
import WireProtocol

public enum ClientHandshake {
    /// Sends this client's hello frame, and returns the daemon's hello. Throws if the daemon has presented a
    /// certificate that does not match the identity in its hello. Bytes that arrive after the hello remain in
    /// `received`.
    static func exchange(
        _ socket: BlockingSocket, _ received: inout Bytes, as role: Hello.Role = .operatorTool,
        deadline: Deadline
    ) throws(ClientError) -> Hello {
        var writer = ByteWriter()
        Hello(role: role, cluster: 0, name: caller).append(to: &writer)
        try socket.send(writer.take(), deadline: deadline)
        let (kind, formatVersions, body) = try readFrameWithVersions(socket, &received, deadline)
        guard kind == .hello else {
            throw ClientError(
                .malformed,
                "protocol error: \(socket.address) responded to the handshake with \(kind)")
        }
        let hello: Hello
        do throws(DatabaseError) {
            hello = try ByteReader.decode(body) { (reader) throws(DatabaseError) in
                try Hello(from: &reader, formatVersions: formatVersions)
            }
        } catch {
            throw ClientError(
                .malformed, "invalid handshake from \(socket.address): \(error.message)")
        }
        if let certificate = socket.peerCertificate,
            certificate.identity.map({ hello.isProven(by: $0) }) != true
        {
            throw ClientError(
                .answered(.unauthenticated),
                "\(socket.address) identifies as \(hello.role) \(hello.name), but its certificate belongs to "
                    + (certificate.identity.map { "\($0)" } ?? "an unknown identity"))
        }
        return hello
    }

    /// The `user@host` that the audit log records. Under sudo, it names the user who ran sudo.
    public static let caller: String = {
        let user =
            getenv("SUDO_USER").map { String(cString: $0) }
            ?? getpwuid(getuid()).map { String(cString: $0.pointee.pw_name) } ?? "uid \(getuid())"
        var host = [CChar](repeating: 0, count: 256)
        gethostname(&host, host.count - 1)
        return user + "@"
            + String(decoding: host.prefix { $0 != 0 }.map(UInt8.init(bitPattern:)), as: UTF8.self)
    }()

    static func readFrame(
        _ socket: BlockingSocket, _ received: inout Bytes, _ deadline: Deadline
    ) throws(ClientError) -> (FrameKind, Bytes) {
        let (kind, _, body) = try readFrameWithVersions(socket, &received, deadline)
        return (kind, body)
    }

    /// Reads one frame, and also returns the format versions that its header announces.
    private static func readFrameWithVersions(
        _ socket: BlockingSocket, _ received: inout Bytes, _ deadline: Deadline
    ) throws(ClientError) -> (FrameKind, FormatVersionRange?, Bytes) {
        while true {
            if let (kind, formatVersions, body, count) = try parse(received, from: socket.address) {
                received.removeFirst(count)
                guard kind == .goodbye else { return (kind, formatVersions, body) }
                throw goodbye(body, from: socket.address)
            }
            guard try socket.receive(into: &received, deadline: deadline) else {
                throw ClientError(.unreachable, "\(socket.address) closed the connection")
            }
        }
    }

    private static func parse(
        _ received: Bytes, from address: String
    ) throws(ClientError) -> (FrameKind, FormatVersionRange?, Bytes, Int)? {
        do throws(DatabaseError) {
            return try received.withRawBytes { (buffer) throws(DatabaseError) in
                try Frame.parse(buffer).map { ($0.kind, $0.levels, Bytes($0.body), $0.byteCount) }
            }
        } catch {
            throw ClientError(
                .malformed, "\(address) does not speak the Rangekeeper protocol: \(error.message)")
        }
    }

    private static func goodbye(_ body: Bytes, from address: String) -> ClientError {
        let decoded = try? ByteReader.decode(body) { (reader) throws(DatabaseError) in
            (try reader.readUInt8(), try reader.readString())
        }
        guard let (code, message) = decoded else {
            return ClientError(.unreachable, "\(address) closed the connection")
        }
        return ClientError(
            .answered(ErrorCode(rawValue: code) ?? .unavailable), "\(address): \(message)")
    }
}
