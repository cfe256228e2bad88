// Reads a table's records together with their expiry times.

import KVBase
import OperatorClient
import RESP
import RecordFiles

extension RouterSession {
    /// Returns the page that `listing`, a KV.LIST command, selects.
    func page(_ listing: [Bytes]) throws(Failure) -> RecordPage {
        try call { (router) throws(ClientError) in
            guard let page = RecordPage(try router.call(listing, deadline: deadline)) else {
                throw Self.unexpectedReply(to: "KV.LIST")
            }
            return page
        }
    }

    /// Like `page`, but each record has the expiry time that it had together with its value.
    ///
    /// No command lists both, so the page is listed before and after its expiry times are read. A record whose
    /// sequencer is the same in both listings had that value throughout. Any other is read again in a transaction.
    func timedPage(_ listing: [Bytes], of table: Bytes) throws(Failure)
        -> (records: [FileRecord], cursor: Bytes?)
    {
        let first = try page(listing)
        guard !first.records.isEmpty else { return ([], first.cursor) }
        let times = try expiryTimes(of: first.records.map(\.key), in: table)
        var sequencers: [Bytes: RESPReply] = [:]
        for record in try page(listing).records { sequencers[record.key] = record.sequencer }
        var records: [FileRecord] = []
        // -2: the record has expired, or was deleted, since it was listed.
        for (record, time) in zip(first.records, times) where time != -2 {
            if sequencers[record.key] == record.sequencer {
                records.append(
                    FileRecord(
                        key: record.key, value: record.value, deadline: UInt64(exactly: time)))
            } else if let current = try timedRecord(record.key, in: table) {
                records.append(current)
            }
        }
        return (records, first.cursor)
    }

    /// Returns the result of HPEXPIRETIME for each key. It asks in small batches, because a whole page of keys would
    /// far exceed a rate quota.
    private func expiryTimes(of keys: [Bytes], in table: Bytes) throws(Failure) -> [Int64] {
        var all: [Int64] = []
        while all.count < keys.count {
            let batch = Array(keys[all.count...].prefix(Limits.listPageDefault))
            all += try call { (router) throws(ClientError) -> [Int64] in
                let reply = try router.call(Self.expiryCommand(batch, table), deadline: deadline)
                guard let times = reply.parseEach(\.integer), times.count == batch.count else {
                    throw Self.unexpectedReply(to: "HPEXPIRETIME")
                }
                return times
            }
        }
        return all
    }

    /// Reads a record atomically, or returns nil if it is missing. Each record needs a transaction of its own, since
    /// one that spans shards would colocate them.
    private func timedRecord(_ key: Bytes, in table: Bytes) throws(Failure) -> FileRecord? {
        let reply = try readAtomically([
            redis("HGET") + [table, key], Self.expiryCommand([key], table),
        ])
        for case .error(let message) in reply.elements ?? [reply] {
            throw Failure(key: key, message)
        }
        guard let parts = reply.elements, parts.count == 2,
            let time = parts[1].elements?.first?.integer
        else { throw Failure(unexpectedReplyTo: "EXEC") }
        return parts[0].bytes.map {
            FileRecord(key: key, value: $0, deadline: UInt64(exactly: time))
        }
    }

    private static func expiryCommand(_ keys: [Bytes], _ table: Bytes) -> [Bytes] {
        redis("HPEXPIRETIME") + [table] + redis("FIELDS", "\(keys.count)") + keys
    }

    private static func unexpectedReply(to command: String) -> ClientError {
        ClientError(.malformed, "unexpected response to \(command) from the router")
    }
}
