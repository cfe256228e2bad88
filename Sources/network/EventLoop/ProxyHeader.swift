// The header that a proxy sends before a client's own bytes: the PROXY protocol of HAProxy,
// versions 1 and 2.

import Glibc
import KVBase

public struct ProxyHeader: Equatable, Sendable {
    public var byteCount: Int
    /// The client's address; nil for the proxy's own connections, such as health checks.
    public var client: SocketAddress?

    public enum Reading: Equatable, Sendable {
        /// More bytes are needed to tell whether there is a header, or to read all of it.
        case incomplete
        /// The connection does not begin with a PROXY header.
        case missing
        case header(ProxyHeader)
    }

    private static let textMark = Bytes("PROXY ".utf8)
    private static let binaryMark: Bytes = [13, 10, 13, 10, 0, 13, 10, 81, 85, 73, 84, 10]
    private static let textBytesMax = 107
    /// The size limit of a version 2 header. Proxies append details such as TLS data, but no known
    /// header reaches it.
    private static let binaryBytesMax = 4_096

    /// Parses the first bytes of a connection. Throws `.malformed` for an invalid header.
    public static func read(_ bytes: UnsafeRawBufferPointer) throws(DatabaseError) -> Reading {
        for (mark, read) in [(textMark, readText), (binaryMark, readBinary)] {
            let count = min(mark.count, bytes.count)
            guard bytes.prefix(count).elementsEqual(mark.prefix(count)) else { continue }
            return count < mark.count ? .incomplete : try read(bytes)
        }
        return .missing
    }

    private static func refuse(_ why: String) -> DatabaseError {
        DatabaseError(.malformed, "PROXY protocol: \(why)")
    }

    /// Parses a version 1 header: `PROXY TCP4 client proxy port port` and a line end.
    private static func readText(
        _ bytes: UnsafeRawBufferPointer
    ) throws(DatabaseError) -> Reading {
        let line = bytes.prefix(textBytesMax).prefix { $0 != UInt8(ascii: "\n") }
        guard line.count < min(bytes.count, textBytesMax) else {
            guard bytes.count < textBytesMax else {
                throw refuse("a received line exceeds the length limit")
            }
            return .incomplete
        }
        let words = String(decoding: line, as: UTF8.self).split { $0 == " " || $0 == "\r" }
        let byteCount = line.count + 1
        if words.count >= 2, words[1] == "UNKNOWN" {
            return .header(ProxyHeader(byteCount: byteCount))
        }
        guard words.count == 6, words[1] == "TCP4" || words[1] == "TCP6",
            HostNetwork(String(words[2])) != nil, !words[2].contains("/"),
            let port = UInt16(words[4])
        else { throw refuse("'\(String(decoding: line.prefix(64), as: UTF8.self))'") }
        return .header(
            ProxyHeader(
                byteCount: byteCount, client: SocketAddress(host: String(words[2]), port: port)))
    }

    /// Parses a version 2 header: signature 12, version and command 1, family 1, length of the rest
    /// 2; then addresses, ports and extensions.
    private static func readBinary(
        _ bytes: UnsafeRawBufferPointer
    ) throws(DatabaseError) -> Reading {
        guard bytes.count >= 16 else { return .incomplete }
        let byteCount = 16 + (Int(bytes[14]) << 8 | Int(bytes[15]))
        guard bytes[12] >> 4 == 2, byteCount <= binaryBytesMax else {
            throw refuse(
                "unsupported header version or length: version \(bytes[12] >> 4), \(byteCount) bytes"
            )
        }
        guard bytes.count >= byteCount else { return .incomplete }
        // LOCAL, or a family that is neither TCP over IPv4 nor over IPv6.
        let addressBytes = bytes[13] == 0x11 ? 4 : bytes[13] == 0x21 ? 16 : 0
        guard bytes[12] & 15 == 1, addressBytes > 0 else {
            return .header(ProxyHeader(byteCount: byteCount))
        }
        let portOffset = 16 + 2 * addressBytes
        guard byteCount >= portOffset + 4 else { throw refuse("\(byteCount) bytes") }
        var text = [CChar](repeating: 0, count: Int(INET6_ADDRSTRLEN))
        inet_ntop(
            addressBytes == 4 ? AF_INET : AF_INET6, bytes.baseAddress! + 16, &text,
            socklen_t(text.count))
        let host = String(
            decoding: text.prefix { $0 != 0 }.map { UInt8(bitPattern: $0) }, as: UTF8.self)
        let port = UInt16(bytes[portOffset]) << 8 | UInt16(bytes[portOffset + 1])
        return .header(
            ProxyHeader(byteCount: byteCount, client: SocketAddress(host: host, port: port)))
    }
}
