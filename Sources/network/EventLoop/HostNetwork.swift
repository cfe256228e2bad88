import Glibc
import KVBase

/// An IP network, such as `10.0.0.0/8` or `fd00::/8`, or a single address.
public struct HostNetwork: Hashable, Sendable {
    /// The address as IPv6. An IPv4 address is stored in its IPv4-mapped form.
    private let address: Bytes
    private let prefixBits: Int

    /// Parses an address with an optional prefix length. Fails for anything else, such as a host
    /// name.
    public init?(_ text: String) {
        let parts = text.split(separator: "/", maxSplits: 1, omittingEmptySubsequences: false)
        guard let address = Self.address(of: String(parts[0])) else { return nil }
        let isShort = !parts[0].contains(":")
        let bitsMax = isShort ? 32 : 128
        guard let bits = parts.count == 1 ? bitsMax : Int(parts[1]), (0...bitsMax).contains(bits)
        else { return nil }
        self.address = address
        prefixBits = bits + (isShort ? 96 : 0)
    }

    public func contains(_ host: String) -> Bool {
        guard let other = Self.address(of: host) else { return false }
        return (0..<16).allSatisfy { index in
            let bits = min(8, max(0, prefixBits - 8 * index))
            return (address[index] ^ other[index]) >> UInt8(8 - bits) == 0
        }
    }

    private static func address(of host: String) -> Bytes? {
        var bytes = Bytes(repeating: 0, count: 16)
        // The interface of a link-local address does not matter.
        let host = String(host.prefix { $0 != "%" })
        if inet_pton(AF_INET6, host, &bytes) == 1 { return bytes }
        var short = Bytes(repeating: 0, count: 4)
        guard inet_pton(AF_INET, host, &short) == 1 else { return nil }
        return Bytes(repeating: 0, count: 10) + [0xFF, 0xFF] + short
    }
}
