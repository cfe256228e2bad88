// The configuration of `kvrouter.socket`, which sets the address on which a router accepts clients.
import KVBase

public struct RouterSocket: Equatable, Sendable {
    public static let unit = "kvrouter.socket"
    /// The path of the generated drop-in, which is the file that `systemctl edit` writes. If it had another name, such
    /// an edit would override it unnoticed.
    public static let path = "/etc/systemd/system/kvrouter.socket.d/override.conf"

    private(set) var addresses = [SocketAddress(host: "127.0.0.1", port: 6379)]
    private var otherLines: [String] = []

    /// Computes the configuration that results from applying the text `dropIn` to the packaged socket unit.
    init(dropIn: String) {
        for written in dropIn.split(whereSeparator: \.isNewline) {
            let line = String(written.filter { !$0.isWhitespace })
            // FreeBind does not affect a socket that is already bound.
            guard let first = line.first, !"#;[".contains(first), line != "FreeBind=yes" else {
                continue
            }
            let key = "ListenStream="
            let value = String(line.dropFirst(key.count))
            if line == key {
                addresses = []
            } else if line.hasPrefix(key),
                let address = try? SocketAddress.parse(value.contains(":") ? value : ":\(value)")
            {
                addresses.append(address)
            } else {
                otherLines.append(line)
            }
        }
    }

    static func dropIn(listeningOn address: SocketAddress) -> DesiredFile {
        DesiredFile(
            path, unit: unit, .socket,
            body: """
                [Socket]
                ListenStream=
                ListenStream=\(address.host == "::" ? String(address.port) : address.description)
                # At boot, sockets start before the network has its addresses.
                FreeBind=yes
                """)
    }
}
