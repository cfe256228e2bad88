// Disk space, counted once where data directories or nodes share a file system.

/// The file system of one data directory.
public struct FileSystemUsage: Hashable, Sendable {
    struct Identity: Hashable, Sendable {
        var host: String
        /// The file system's device number; 0 if it is unknown.
        var device: UInt64
    }

    var identity: Identity
    var bytes: ResourceUsage
}

extension FileSystemUsage {
    /// Creates the usage of a file system, which is identified by `device` and the host of `nodeAddress`, the node's
    /// `HOST:PORT` in the cluster map.
    public init(nodeAddress: String, device: UInt64, freeBytes: UInt64, totalBytes: UInt64) {
        let host = nodeAddress[..<(nodeAddress.lastIndex(of: ":") ?? nodeAddress.endIndex)]
        identity = Identity(host: String(host), device: device)
        bytes = ResourceUsage(used: totalBytes - min(freeBytes, totalBytes), limit: totalBytes)
    }
}

extension Sequence<FileSystemUsage> {
    /// The used and total bytes, summed with each file system counted once, or nil if there are none. If a file system
    /// was reported several times, its highest reading counts, so the result does not depend on the order.
    public var total: ResourceUsage? {
        var identified: [FileSystemUsage.Identity: ResourceUsage] = [:]
        var others: [ResourceUsage] = []
        for system in self {
            guard system.identity.device != 0 else {
                others.append(system.bytes)
                continue
            }
            let known = identified[system.identity] ?? system.bytes
            identified[system.identity] = ResourceUsage(
                used: Swift.max(known.used, system.bytes.used),
                limit: Swift.max(known.limit, system.bytes.limit))
        }
        var sum = ResourceUsage(used: 0, limit: 0)
        for bytes in others + identified.values {
            sum.used.addClamping(bytes.used)
            sum.limit.addClamping(bytes.limit)
        }
        return sum.limit > 0 ? sum : nil
    }
}
