// The JSON that operators' tools exchange with the controller.

import FoundationEssentials
import KVBase

struct AdminRequest: Decodable {
    /// Written too: plans hold the arguments of their requests.
    struct Arguments: Codable, Sendable {
        var table: String?
        var name: String?
        var partitioning: String?
        var virtualRanges: Int?
        var engine: String?
        var replicas: Int?
        var splits: [String]?
        var ifMissing: Bool?
        /// `leader`, `majority` or `all`.
        var acks: String?
        /// `leader` or `quorum`; the next ones are for `quorum`.
        var consistency: String?
        var write: Int?
        var read: Int?
        /// `last` or `keep`.
        var conflicts: String?
        var sloppy: Bool?
        var weak: Bool?
        var node: String?
        var group: UInt32?
        var with: String?
        var operation: UInt32?
        var shard: UInt32?
        /// A key, or `hash:N` of a HASH table.
        var at: String?
        /// The number of a group, `new`, or `none`.
        var to: String?
        /// True in plans where no operator named the node or group that takes something in.
        var chosen: Bool?
        var value: String?
        var weight: Int?
        var seconds: Double?
        var dryRun: Bool?
        var limit: Int?
        /// What happened from then on, and before then, in milliseconds since 1970.
        var since: UInt64?
        var until: UInt64?
        /// A `HeatMeasure`, and at most so many steps of time.
        var by: String?
        var columns: Int?
        /// Up to where a controller knows another one's history of load: what that one said last.
        var mark: String?
        /// Of the story: each thing by itself, also those that belong together.
        var steps: Bool?
        /// Of the story: what each entry has to have. Of a runbook: the finding or alert that it is opened for.
        var words: String?
        /// Of a forecast: a number that the page has drawn, whose earlier question it ends.
        var page: UInt32?
        var address: String?
        /// Of work on a backup.
        var job: UInt64?
        /// Of a lost cluster, 16 hexadecimal digits.
        var cluster: String?
        /// With `to`, of a restore: the first key that is wanted, and the first one behind them.
        var from: String?
        /// Of etcd.
        var endpoints: [String]?
        var prefix: String?
        /// A `MetadataMove`, and the keys and values that its mark puts, in hexadecimal.
        var move: String?
        var changes: [[String]]?
        /// Names of daemons.
        var without: [String]?
        /// `node`, `router`, `controller` or `user`; of the story, that of its entries.
        var kind: String?
        /// Limits of a quota, per second: a number, a size, or `none`.
        var requests: String?
        var bytes: String?
        /// Of a join token.
        var number: UInt64?
        /// Of a user: there must be none yet.
        var isNew: Bool?
        var enabled: Bool?
        /// Of an operator, or `none`.
        var role: String?
        /// Pairs of a pattern and rights; without rights the rule goes.
        var rules: [[String]]?
        /// What becomes of a user's passwords.
        var password: String?
        /// Of a plan that is applied, for the audit log.
        var verb: String?
        /// In hexadecimal: a verifier, a hash or a seal. The audit log has it not.
        var secret: String?
    }

    var verb: String
    var arguments: Arguments?
}

struct AdminSuccess<Result: Encodable>: Encodable {
    var ok = true
    var result: Result
}

struct AdminFailure: Encodable {
    var ok = false
    var code: String
    var message: String
    /// Where to ask instead; empty when that is not known.
    var acting: String
}

enum AdminJSON {
    static func encode(_ value: some Encodable) -> [UInt8] {
        let encoder = JSONEncoder()
        encoder.outputFormatting = [.sortedKeys, .withoutEscapingSlashes]
        guard let data = try? encoder.encode(value) else {
            preconditionFailure("a view holds nothing that JSON cannot")
        }
        return [UInt8](data)
    }

    static func decode<Request: Decodable>(_ bytes: [UInt8]) throws -> Request {
        try JSONDecoder().decode(Request.self, from: Data(bytes))
    }
}
