// The body of a `telemetry` frame. See docs/internals/telemetry.md.

import KVBase

public struct TelemetryMessage: Hashable, Sendable {
    /// The most reports in one message, which is also how many a daemon keeps for controllers that
    /// it cannot reach.
    public static let reportsMax = 15

    /// Identifies one start of the process.
    public var incarnation: UInt64
    /// The sender's uptime when it sent the message.
    public var sentAt: Nanoseconds
    /// The reports, oldest first.
    public var reports: [TelemetryReport]

    public init(incarnation: UInt64, sentAt: Nanoseconds, reports: [TelemetryReport]) {
        self.incarnation = incarnation
        self.sentAt = sentAt
        self.reports = reports
    }

    public func encode(into writer: inout ByteWriter) {
        writer.write(incarnation)
        writer.write(sentAt.count)
        writer.write(list: reports) { $0.write($1.encoded) }
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        incarnation = try reader.readUInt64()
        sentAt = Nanoseconds(try reader.readUInt64())
        reports = try reader.readFirst(Self.reportsMax) { (reader) throws(DatabaseError) in
            try TelemetryReport(decoding: try reader.readSlice())
        }
    }
}

/// The tag of a field in an encoded report. Raw values are on the wire: never renumber. Readers
/// skip unknown tags, and bytes after what they know of a field.
private enum TelemetryField: UInt8 {
    case traffic = 1
    case cpuTime = 2
    case residentBytes = 3
    case descriptors = 4
    case certificate = 5
    case stopping = 6
    case overdueRequests = 7
    case connections = 8
    case disk = 9
    case copiedBytes = 10
    case followers = 11
    case hidesNames = 12
    case memory = 13
    case diskTraffic = 14
    case abortedCommands = 15
}

extension TelemetryReport {
    fileprivate var encoded: Bytes {
        var writer = ByteWriter()
        func field(_ tag: TelemetryField, _ body: (inout ByteWriter) -> Void) {
            var value = ByteWriter()
            body(&value)
            writer.write(tag.rawValue)
            writer.write(value.bytes)
        }
        writer.write(uptime.count)
        writer.write(duration.count)
        field(.traffic) { $0.write(traffic) }
        field(.cpuTime) { $0.write(cpuTime.count) }
        if let residentBytes { field(.residentBytes) { $0.write(residentBytes) } }
        if let descriptors { field(.descriptors) { $0.write(descriptors) } }
        if let certificate { field(.certificate) { $0.write(certificate) } }
        if isStopping { field(.stopping) { _ in } }
        if hidesNames { field(.hidesNames) { _ in } }
        if overdueRequests > 0 { field(.overdueRequests) { $0.write(overdueRequests) } }
        if let connections { field(.connections) { $0.write(connections) } }
        field(.disk) {
            $0.write(list: Array(fileSystems.prefix(Self.fileSystemsMax))) {
                $0.write($1.identity.host)
                $0.write($1.identity.device)
                $0.write($1.bytes)
            }
        }
        if copiedBytes > 0 { field(.copiedBytes) { $0.write(copiedBytes) } }
        if let memory {
            field(.memory) {
                $0.write(memory.usage)
                $0.write(memory.followsKill)
            }
        }
        if let diskTraffic {
            field(.diskTraffic) {
                $0.write(diskTraffic.readBytes)
                $0.write(diskTraffic.writtenBytes)
            }
        }
        if !abortedCommands.isEmpty {
            field(.abortedCommands) {
                $0.write(list: abortedCommands) {
                    $0.write($1.table)
                    $0.write($1.name)
                    $0.write($1.count)
                    $0.write($1.age.count)
                }
            }
        }
        field(.followers) {
            $0.write(list: Array(followers.prefix(Self.followersMax))) {
                $0.write($1.node)
                $0.write($1.entries)
            }
        }
        return writer.bytes
    }

    fileprivate init(decoding bytes: UnsafeRawBufferPointer) throws(DatabaseError) {
        var reader = ByteReader(bytes)
        self.init(
            uptime: Nanoseconds(try reader.readUInt64()),
            duration: Nanoseconds(try reader.readUInt64()))
        while !reader.isAtEnd {
            let tag = TelemetryField(rawValue: try reader.readUInt8())
            var value = ByteReader(try reader.readSlice())
            if let tag { try read(tag, from: &value) }
        }
    }

    private mutating func read(
        _ tag: TelemetryField, from reader: inout ByteReader
    ) throws(DatabaseError) {
        switch tag {
        case .traffic: traffic = try reader.readTraffic()
        case .cpuTime: cpuTime = Nanoseconds(try reader.readAmount())
        case .residentBytes: residentBytes = try reader.readAmount()
        case .descriptors: descriptors = try reader.readUsage()
        case .certificate:
            certificate = CertificateValidity(
                use: try reader.readName(),
                expires: Timestamp(milliseconds: try reader.readAmount()),
                isManaged: try reader.readBool())
        case .stopping: isStopping = true
        case .hidesNames: hidesNames = true
        case .overdueRequests: overdueRequests = try reader.readCount()
        case .connections: connections = try reader.readUsage()
        case .disk:
            fileSystems = try reader.readFirst(Self.fileSystemsMax) {
                (reader) throws(DatabaseError) in
                FileSystemUsage(
                    identity: .init(host: try reader.readName(), device: try reader.readUInt64()),
                    bytes: try reader.readUsage())
            }
        case .copiedBytes: copiedBytes = try reader.readAmount()
        case .memory:
            memory = MemoryState(usage: try reader.readUsage(), followsKill: try reader.readBool())
        case .diskTraffic:
            diskTraffic = DiskTraffic(
                readBytes: try reader.readAmount(), writtenBytes: try reader.readAmount())
        case .abortedCommands:
            abortedCommands = try reader.readFirst(AbortedCommands.seriesMax) {
                (reader) throws(DatabaseError) in
                AbortedCommand(
                    table: try reader.read(), name: try reader.readName(),
                    count: try reader.readCount(), age: Nanoseconds(try reader.readAmount()))
            }
        case .followers:
            followers = try reader.readFirst(Self.followersMax) { (reader) throws(DatabaseError) in
                FollowerLag(node: try reader.readName(), entries: try reader.readAmount())
            }
        }
    }
}

extension ByteWriter {
    fileprivate mutating func write(_ traffic: Traffic) {
        write(traffic.requests)
        write(traffic.errors)
        write(traffic.latency.maximum)
        write(list: traffic.latency.counts) { $0.write($1) }
    }

    fileprivate mutating func write(_ usage: ResourceUsage) {
        write(usage.used)
        write(usage.limit)
    }

    fileprivate mutating func write(_ certificate: CertificateValidity) {
        write(certificate.use)
        write(certificate.expires.milliseconds)
        write(certificate.isManaged)
    }
}

/// Readers of telemetry fields. They clamp numbers far above any real value, which leaves room to sum them over all
/// daemons or to take percentages.
extension ByteReader {
    fileprivate mutating func readCount() throws(DatabaseError) -> UInt64 {
        min(try readUInt64(), 1 << 32)
    }

    fileprivate mutating func readAmount() throws(DatabaseError) -> UInt64 {
        min(try readUInt64(), 1 << 50)
    }

    fileprivate mutating func readName() throws(DatabaseError) -> String {
        String(decoding: try readSlice().prefix(DaemonName.bytesMax), as: UTF8.self)
    }

    fileprivate mutating func readUsage() throws(DatabaseError) -> ResourceUsage {
        ResourceUsage(used: try readAmount(), limit: try readAmount())
    }

    fileprivate mutating func readTraffic() throws(DatabaseError) -> Traffic {
        let (requests, errors, maximum) = (try readCount(), try readCount(), try readCount())
        let counts = try readFirst(LatencyHistogram.bucketCount) {
            (reader) throws(DatabaseError) in try reader.readCount()
        }
        return Traffic(
            requests: requests, errors: errors,
            latency: LatencyHistogram(counts: counts, maximum: maximum))
    }

    /// Reads at most `limit` elements of a list. The rest is not skipped, so the list must be the last thing read.
    fileprivate mutating func readFirst<Element>(
        _ limit: Int, _ element: (inout ByteReader) throws(DatabaseError) -> Element
    ) throws(DatabaseError) -> [Element] {
        var list: [Element] = []
        for _ in 0..<min(Int(try readUInt32()), limit) { list.append(try element(&self)) }
        return list
    }
}
