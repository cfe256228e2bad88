// Decodes the records that `FactsScript` prints.

import DeployCore
import Glibc
import KVBase

struct FactsParser {
    private var facts: HostFacts
    private var listeners: [(address: SocketAddress, inode: String)] = []
    private var holders: [String: (process: String, unit: String)] = [:]
    private var socketUnits: [UInt16: String] = [:]

    private init(host: String) { facts = HostFacts(name: host) }

    static func parse(_ output: String, host: String) throws(DeployError) -> HostFacts {
        var parser = FactsParser(host: host)
        var fields = output.utf8.split(separator: 0, omittingEmptySubsequences: false)
            .map { String(decoding: $0, as: UTF8.self) }.dropLast()
        while let header = fields.popFirst() {
            guard let count = Int(header), count > 0, count <= fields.count,
                parser.add(fields[fields.startIndex], Array(fields.prefix(count).dropFirst()))
            else {
                let type = fields.first?.prefix(20) ?? ""
                throw DeployError(.failed, host: host, "cannot decode the host's '\(type)' record")
            }
            fields = fields.dropFirst(count)
        }
        return parser.finished()
    }

    private func finished() -> HostFacts {
        var result = facts
        result.listeners = listeners.map { address, inode in
            // A socket unit whose service is not running is held by systemd alone.
            let holder = holders[inode] ?? socketUnits[address.port].map { ("systemd", $0) }
            return ListenerFacts(
                address: address, process: holder?.process ?? "", unit: holder?.unit ?? "")
        }
        return result
    }

    /// Adds one record of the facts script's output to the facts. Returns false if it is malformed.
    private mutating func add(_ type: String, _ fields: [String]) -> Bool {
        switch (type, fields.count) {
        case ("system", 6): facts.system = Self.system(fields)
        case ("package", 2): facts.packages[fields[0]] = fields[1]
        case ("unit", 7): facts.units[fields[0]] = Self.unit(fields)
        case ("file", 6):
            guard let origin = FileFacts.Origin(rawValue: fields[1]),
                let mode = Int(fields[3], radix: 8)
            else { return false }
            facts.files[fields[0]] = FileFacts(
                text: Self.text(fields[5]), origin: origin, digest: fields[2], mode: mode,
                owner: fields[4])
        case ("state", 2):
            guard let value = Self.text(fields[1]) else { return false }
            facts.state[fields[0]] = value
        case ("directory", 11): facts.directories[fields[0]] = Self.directory(fields)
        case ("unmounted", 1): facts.missingMounts.append(fields[0])
        case ("listener", 2):
            guard let address = Self.address(fields[0]) else { return false }
            listeners.append((address, fields[1]))
        case ("holder", 3): holders[fields[0]] = (fields[1], fields[2])
        case ("socket", 2): if let port = UInt16(fields[0]) { socketUnits[port] = fields[1] }
        default: return false
        }
        return true
    }

    /// Decodes a file's content, or returns nil for `-`, which stands for content that the host withheld.
    private static func text(_ base64: String) -> String? {
        guard base64 != "-" else { return nil }
        return Base64.decode(Bytes(base64.utf8)).map { String(decoding: $0, as: UTF8.self) }
    }

    private static func system(_ fields: [String]) -> SystemFacts {
        var system = SystemFacts()
        (system.instance, system.distribution, system.release) = (fields[0], fields[1], fields[2])
        system.architecture = fields[3]
        system.systemdVersion = Int(fields[4].prefix(while: \.isNumber))
        system.isContainer = !["", "none"].contains(fields[5])
        return system
    }

    private static func unit(_ fields: [String]) -> UnitFacts {
        var unit = UnitFacts(activeState: fields[1], isEnabled: fields[2] == "enabled")
        unit.invocationID = fields[3]
        unit.restarts = Int(fields[4]) ?? 0
        unit.runsReplacedBinary = fields[5] == "yes"
        unit.needsDaemonReload = fields[6] == "yes"
        return unit
    }

    private static func directory(_ fields: [String]) -> DirectoryFacts {
        func bytes(_ blocks: String) -> UInt64 {
            let product = (UInt64(blocks) ?? 0).multipliedReportingOverflow(
                by: UInt64(fields[8]) ?? 0)
            return product.overflow ? .max : product.partialValue
        }
        var directory = DirectoryFacts(
            exists: fields[1] == "directory", isEmpty: fields[2].isEmpty, owner: fields[3])
        directory.isObstructed = fields[1] == "obstructed"
        (directory.mountPoint, directory.device) = (fields[4], fields[5])
        (directory.fileSystem, directory.isReadOnly) = (fields[6], fields[7] == "ro")
        (directory.freeBytes, directory.totalBytes) = (bytes(fields[9]), bytes(fields[10]))
        return directory
    }

    /// Parses an address of `/proc/net/tcp`, such as `0100007F:18EB`: little-endian 32-bit words, and the port.
    private static func address(_ text: String) -> SocketAddress? {
        let parts = text.lowercased().split(separator: ":")
        guard parts.count == 2, let port = UInt16(parts[1], radix: 16),
            let words = try? HexText.decode(String(parts[0])), [4, 16].contains(words.count)
        else { return nil }
        let bytes = words.indices.map { words[$0 ^ 3] }
        return withUnsafeTemporaryAllocation(of: CChar.self, capacity: 64) { buffer in
            inet_ntop(bytes.count == 4 ? AF_INET : AF_INET6, bytes, buffer.baseAddress, 64)
                .map { SocketAddress(host: String(cString: $0), port: port) }
        }
    }
}
