// Requests as bytes: fixed pieces around keys and values, appended straight to a send buffer.

import KVBase
import RESP

/// Encodes the requests of one run.
struct RequestEncoder {
    private let keyBytes: Int
    private let writeHead: Bytes
    private let readHead: Bytes
    private let listHead: Bytes
    /// The encoded WAIT command that follows each write; empty without `--wait`.
    private let wait: Bytes
    private let keyHead: Bytes
    private let values: [(head: Bytes, count: Int)]
    /// A buffer of random text from which every value is taken as a substring. Overlapping values compress well
    /// together.
    private let valuePool: Bytes
    private let valueStarts: Int

    init(_ options: BenchOptions) {
        keyBytes = options.keyBytes
        keyHead = Self.length(options.keyBytes)
        values = options.valueBytes.map { (Self.length($0), $0) }
        let batch = options.batch
        /// Encodes the start of a command whose `words` are followed by this many further
        /// `arguments`.
        func head(_ words: String..., arguments: Int) -> Bytes {
            var bytes: Bytes = []
            CommandEncoder.appendHeader(words.count + arguments, to: &bytes)
            for word in words { CommandEncoder.append(argument: Bytes(word.utf8), to: &bytes) }
            return bytes
        }
        switch options.dialect {
        case .hset:
            writeHead = head("HSET", options.table, arguments: 2 * batch)
            readHead = head(batch == 1 ? "HGET" : "HMGET", options.table, arguments: batch)
        case .set:
            writeHead = head(batch == 1 ? "SET" : "MSET", arguments: 2 * batch)
            readHead = head(batch == 1 ? "GET" : "MGET", arguments: batch)
        }
        listHead = head("KV.LIST", options.table, "FROM", arguments: 3)
        wait =
            options.replicas == 0 ? [] : CommandEncoder.encode("WAIT", "\(options.replicas)", "0")
        var random = SeededRandom(seed: options.seed)
        valueStarts = options.distinctValues
        valuePool = (0..<options.valueBytes.max()! + valueStarts).map { _ in
            UInt8(ascii: "0") + UInt8(random.below(75))
        }
    }

    func appendWrite(_ request: BenchRequest, to bytes: inout Bytes) {
        bytes.append(contentsOf: writeHead)
        appendRecord(request.key, to: &bytes)
        for key in request.otherKeys { appendRecord(key, to: &bytes) }
        bytes.append(contentsOf: wait)
    }

    func appendRead(_ request: BenchRequest, to bytes: inout Bytes) {
        bytes.append(contentsOf: readHead)
        append(request.key, to: &bytes)
        for key in request.otherKeys { append(key, to: &bytes) }
    }

    /// Appends a KV.LIST command that reads up to `limit` records, starting at the request's key.
    func appendList(_ request: BenchRequest, limit: UInt64, to bytes: inout Bytes) {
        bytes.append(contentsOf: listHead)
        append(request.key, to: &bytes)
        CommandEncoder.append(argument: Bytes("LIMIT".utf8), to: &bytes)
        CommandEncoder.append(argument: Bytes("\(limit)".utf8), to: &bytes)
    }

    private func appendRecord(_ key: UInt64, to bytes: inout Bytes) {
        append(key, to: &bytes)
        let mixed = SeededRandom.mix(key)
        let start = Int(mixed % UInt64(valueStarts))
        let value = values[values.count == 1 ? 0 : Int((mixed >> 32) % UInt64(values.count))]
        bytes.append(contentsOf: value.head)
        bytes.append(contentsOf: valuePool[start..<start + value.count])
        bytes.append(contentsOf: Self.lineEnd)
    }

    /// Appends a key as an argument of `keyBytes` decimal digits with leading zeros.
    private func append(_ key: UInt64, to bytes: inout Bytes) {
        bytes.append(contentsOf: keyHead)
        let start = bytes.count
        bytes.append(contentsOf: repeatElement(UInt8(ascii: "0"), count: keyBytes))
        var rest = key
        var position = start + keyBytes
        while rest > 0 {
            position -= 1
            bytes[position] = UInt8(ascii: "0") + UInt8(rest % 10)
            rest /= 10
        }
        bytes.append(contentsOf: Self.lineEnd)
    }

    private static let lineEnd = Bytes("\r\n".utf8)
    private static func length(_ count: Int) -> Bytes { Bytes("$\(count)\r\n".utf8) }
}
