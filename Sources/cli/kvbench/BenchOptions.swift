// What kvbench is asked to do.

import KVBase
import Quantities
import SettingsCore

struct UsageError: Error {
    var message: String
    init(_ message: String) { self.message = message }
}

struct BenchOptions {
    enum Workload: String, CaseIterable {
        /// Writes keys drawn from the distribution that `--keys` selects.
        case put
        case get
        /// Writes and reads, with `reads` as the fraction of reads.
        case mixed
        /// Writes each of the `records` keys once, in order.
        case load
        /// Reads sorted pages of 100 records, starting at a chosen key.
        case list
        /// The core workloads of YCSB, over records that were loaded before. Source: Cooper et al.,
        /// "Benchmarking cloud serving systems with YCSB", SoCC 2010, table 2.
        case ycsbA = "ycsb-a"
        case ycsbB = "ycsb-b"
        case ycsbC = "ycsb-c"
        case ycsbD = "ycsb-d"
        case ycsbE = "ycsb-e"
        case ycsbF = "ycsb-f"

        var isYCSB: Bool { rawValue.hasPrefix("ycsb") }
    }

    /// A workload of two kinds of requests, which are interleaved evenly in a fixed ratio.
    struct Mix {
        var main: BenchOperation
        /// The fraction of the requests that are `main`.
        var share: Double
        var other: BenchOperation
    }

    enum Keys: String, CaseIterable { case uniform, zipf, sequential }

    /// A range of keys that gets a fixed share of the requests. It replaces the distribution of `--keys`.
    struct HotPart {
        /// The range of the hot keys' numbers.
        var keys: Range<UInt64>
        /// The fraction of the requests that go to the hot keys.
        var share: Double
    }

    /// The Redis commands that are used for puts and gets.
    enum Dialect: String, CaseIterable {
        /// HSET and HGET on a Rangekeeper table.
        case hset
        /// SET and GET, for a plain Redis.
        case set
    }

    var host = "127.0.0.1"
    var port: UInt16 = 7000
    var connections = 64
    var pipeline = 1
    var workload = Workload.put
    var records = 100_000
    /// Warnings about the spelling of flags, for standard error.
    private(set) var warnings: [String] = []
    /// The value sizes in bytes, from `--value-bytes`. If there are several, a given key always gets the same size.
    var valueBytes = [100]
    var distinctValues = 4_096
    var keyBytes = 16
    /// The number of keys in one request.
    var batch = 1
    /// The number of replicas that must acknowledge a write, as checked by WAIT, before it counts as answered. With 0,
    /// no WAIT is sent.
    var replicas = 0
    /// The target rate in requests per second, regardless of replies (open loop). Nil sends the
    /// next request when one is answered.
    var rate: Int?
    private var chosenKeys: Keys?
    /// The fraction of the keys that `--hot` makes hot; nil without that flag.
    private var hotFraction: Double?
    private var hotShare = 0.0
    private var hasSingleHotKey = false
    /// The fraction of the mixed workload's requests that are reads.
    private var reads: Double?
    /// The length of the run in nanoseconds; nil if a number of requests ends it.
    var duration: UInt64? = 10_000_000_000
    var requests: Int?
    var table = "bench"
    var dialect = Dialect.hset
    var seed: UInt64 = 1
    var isJSON = false
    /// The path of the SVG plot of the run, or nil for none.
    var plot: String?
    var security = BenchSecurity()

    init(_ arguments: [String]) throws(UsageError) {
        var rest = arguments[...]
        while let word = rest.popFirst() {
            let parts = word.split(separator: "=", maxSplits: 1, omittingEmptySubsequences: false)
            let flag = String(parts[0])
            if flag == "--json" {
                isJSON = true
                continue
            }
            if flag == "--tls" {
                security.usesTLS = true
                continue
            }
            if flag == "--single-hot-key" {
                hasSingleHotKey = true
                continue
            }
            guard Self.flags.contains(flag) else { throw UsageError("unknown flag '\(flag)'") }
            let given =
                parts.count == 2 ? String(parts[1]) : FlagValue.take(from: &rest) { $0 == "-h" }
            guard let value = given else {
                throw UsageError(FlagValue.missing(for: flag, before: rest))
            }
            try parseFlag(flag, value)
        }
        try check()
        if workload == .load {
            duration = nil
            requests = (records + batch - 1) / batch
        }
    }

    /// Throws if options contradict each other.
    private func check() throws(UsageError) {
        let digits = String(records - 1).utf8.count
        guard keyBytes >= digits else {
            throw UsageError("\(records) records need keys of \(digits) bytes, see --key-bytes")
        }
        let operations = [mix.main, mix.other]
        guard !operations.contains(.insert) || keyBytes >= Self.growingKeyBytes else {
            throw UsageError(
                "the \(workload.rawValue) workload adds records and needs --key-bytes"
                    + " \(Self.growingKeyBytes) or more")
        }
        if operations.contains(.list) {
            guard dialect == .hset else {
                throw UsageError(
                    "the \(workload.rawValue) workload needs --command hset: there is no sorted list of"
                        + " keys in a plain Redis")
            }
            guard batch == 1 else { throw UsageError("--batch cannot be used with list workloads") }
        }
        guard hotPart == nil || (chosenKeys ?? .uniform) == .uniform && workload != .load else {
            throw UsageError(
                "--hot and --single-hot-key cannot be combined with --keys or the load workload")
        }
        guard !workload.isYCSB || hotPart == nil && reads == nil else {
            throw UsageError(
                "\(workload.rawValue) defines its own access pattern: omit --hot,"
                    + " --single-hot-key and --reads")
        }
        guard workload != .ycsbD || chosenKeys == nil else {
            throw UsageError("ycsb-d defines its own key distribution: omit --keys")
        }
        guard replicas == 0 || operations.contains(where: \.isChange) else {
            throw UsageError(
                "--wait applies only to writes: the \(workload.rawValue) workload has none")
        }
    }

    /// The minimum `--key-bytes` for workloads that insert records. Keys are decimal numbers, and this many digits
    /// suffice for any run.
    private static let growingKeyBytes = 12

    var keys: Keys {
        if workload == .load { return .sequential }
        return chosenKeys ?? (workload.isYCSB ? .zipf : .uniform)
    }

    var mix: Mix {
        switch workload {
        case .put, .load: Mix(main: .write, share: 1, other: .write)
        case .get, .ycsbC: Mix(main: .read, share: 1, other: .read)
        case .mixed: Mix(main: .read, share: reads ?? 0.5, other: .write)
        case .list: Mix(main: .list, share: 1, other: .list)
        case .ycsbA: Mix(main: .read, share: 0.5, other: .write)
        case .ycsbB: Mix(main: .read, share: 0.95, other: .write)
        case .ycsbD: Mix(main: .read, share: 0.95, other: .insert)
        case .ycsbE: Mix(main: .list, share: 0.95, other: .insert)
        case .ycsbF: Mix(main: .read, share: 0.5, other: .modify)
        }
    }

    /// The hot keys, if any: the middle key with 90% of the requests for `--single-hot-key`, or the lowest keys for
    /// `--hot`.
    var hotPart: HotPart? {
        let count = UInt64(records)
        if hasSingleHotKey { return HotPart(keys: count / 2..<count / 2 + 1, share: 0.9) }
        return hotFraction.map {
            HotPart(keys: 0..<max(1, UInt64(Double(records) * $0)), share: hotShare)
        }
    }

    private static let flags = [
        "--host", "--port", "--connections", "--pipeline", "--workload", "--records",
        "--value-bytes", "--values", "--key-bytes", "--keys", "--duration", "--requests", "--table",
        "--command", "--seed", "--hot", "--reads", "--batch", "--wait", "--rate", "--plot", "--ca",
        "--cert", "--key", "--user",
    ]

    private mutating func parseFlag(_ flag: String, _ value: String) throws(UsageError) {
        switch flag {
        case "--host": host = value
        case "--port": port = UInt16(try Self.int(flag, value, 1...65_535))
        case "--connections": connections = try Self.int(flag, value, 1...10_000)
        case "--pipeline": pipeline = try Self.int(flag, value, 1...10_000)
        case "--workload": workload = try Self.choice(flag, value)
        case "--records": records = try Self.int(flag, value, 1...1_000_000_000)
        case "--value-bytes":
            valueBytes = []
            for size in value.split(separator: ",", omittingEmptySubsequences: false) {
                valueBytes.append(try Self.size(flag, String(size), 0...16_000_000))
            }
        case "--values": distinctValues = try Self.int(flag, value, 1...100_000_000)
        case "--key-bytes": keyBytes = try Self.size(flag, value, 1...1_000_000)
        case "--batch": batch = try Self.int(flag, value, 1...10_000)
        case "--wait": replicas = try Self.int(flag, value, 1...1_000)
        case "--rate": rate = try Self.int(flag, value, 1...10_000_000)
        case "--plot": plot = value
        case "--keys": chosenKeys = try Self.choice(flag, value)
        case "--hot":
            let parts = value.split(separator: ":", omittingEmptySubsequences: false)
            guard parts.count == 2, let fraction = Self.part(parts[0]), fraction > 0,
                let share = Self.part(parts[1])
            else {
                throw UsageError(
                    "--hot takes PART:SHARE, such as 0.1:0.9 for 90 % of the requests to 10 %"
                        + " of the keys, not '\(value)'")
            }
            hotFraction = fraction
            hotShare = share
        case "--reads":
            guard let part = Self.part(value) else {
                throw UsageError("--reads takes a fraction from 0 to 1, not '\(value)'")
            }
            reads = part
        case "--duration":
            duration = try Self.nanoseconds(flag, value)
            if let warning = DurationText.warning(forFlag: value) {
                warnings.append("\(flag) \(warning)")
            }
            requests = nil
        case "--requests":
            requests = try Self.int(flag, value, 1...Int.max)
            duration = nil
        case "--ca": security.authorities = value
        case "--cert": security.certificate = value
        case "--key": security.key = value
        case "--user": security.user = value
        case "--table": table = value
        case "--command": dialect = try Self.choice(flag, value)
        default: seed = UInt64(try Self.int(flag, value, 0...Int.max))
        }
    }

    private static func int(
        _ flag: String, _ value: String, _ range: ClosedRange<Int>
    ) throws(UsageError) -> Int {
        guard let number = Int(value), range.contains(number) else {
            throw UsageError(
                "\(flag) takes a number from \(range.lowerBound) to \(range.upperBound),"
                    + " not '\(value)'")
        }
        return number
    }

    private static func choice<Choice>(
        _ flag: String, _ value: String
    ) throws(UsageError) -> Choice
    where Choice: RawRepresentable<String> & CaseIterable {
        guard let choice = Choice(rawValue: value) else {
            let words = Choice.allCases.map(\.rawValue).joined(separator: ", ")
            throw UsageError("\(flag) must be one of \(words), not '\(value)'")
        }
        return choice
    }

    private static func part(_ text: some StringProtocol) -> Double? {
        guard let part = Double(text), part >= 0, part <= 1 else { return nil }
        return part
    }

    private static func size(
        _ flag: String, _ value: String, _ range: ClosedRange<Int>
    ) throws(UsageError) -> Int {
        guard let count = try? SizeText.parse(value), range.contains(Int(clamping: count)) else {
            throw UsageError(
                "\(flag) takes a size from \(range.lowerBound) to \(range.upperBound) bytes,"
                    + " such as 100 or 4KiB, not '\(value)'")
        }
        return Int(count)
    }

    private static func nanoseconds(_ flag: String, _ value: String) throws(UsageError) -> UInt64 {
        let duration: Nanoseconds
        do {
            duration = try DurationText.parseFlag(withoutExponent(value))
        } catch {
            throw UsageError("\(flag) '\(value)': \(DurationText.explain(error))")
        }
        guard duration > .zero else { throw UsageError("\(flag) must be greater than zero") }
        return duration.count
    }

    /// Rewrites a duration such as `1e3s` without its exponent, because earlier releases accepted that form.
    private static func withoutExponent(_ value: String) -> String {
        let unit = ["ms", "s", "m"].first(where: value.hasSuffix) ?? ""
        guard let number = Double(value.dropLast(unit.count)), number > 0, number < 1e6
        else { return value }
        return Quantity.decimal(number, digits: 9) + unit
    }

    static let help = """
        kvbench - a load generator for servers of the Redis protocol

        usage: kvbench [FLAGS]
               kvbench observe    measure the overhead of counters and histograms

          --host HOST          a numeric address or a name; default: 127.0.0.1
          --port PORT          default: 7000
          --tls                TLS 1.3; any certificate of the server is accepted, unless:
          --ca FILE            TLS with a server whose certificate names the host and is signed by a
                               CA in this file (PEM)
          --cert FILE          a client certificate (PEM), with --key FILE; implies --tls
          --user NAME          user to authenticate as; default: 'default'
          --connections N      default: 64
          --pipeline N         requests in flight on each connection; default: 1
          --rate R             open loop: schedule R requests per second, regardless of responses;
                               latency is measured from the scheduled time. Default: closed loop,
                               where each response triggers the next request
          --workload KIND      put (default), get, mixed (both, see --reads), load (each key
                               once, in order), list (pages of 100 records), or one of YCSB's over
                               loaded records: ycsb-a (half reads, half writes), ycsb-b (95 % reads),
                               ycsb-c (reads), ycsb-d (95 % reads, the newest most; the rest adds
                               records), ycsb-e (95 % lists of up to 100 records; the rest adds some),
                               ycsb-f (half reads, half read-modify-writes)
          --reads PART         fraction of reads in the mixed workload; default: 0.5
          --records N          how many keys; default: 100000
          --value-bytes N,...  default: 100; with a list, each key gets one size: 16,1000,1000000
          --values N           how many different values of a size; default: 4096, which overlap and
                               so compress well. With 10000000 they hardly do
          --batch N            keys in each request (HSET, HMGET, MSET, MGET); default: 1
          --wait N             a write completes when N replicas have it: WAIT N 0 after
                               each; fewer count as the error 'unreplicated'
          --key-bytes N        default: 16; keys are decimal numbers with leading zeros
          --keys KIND          uniform (default), zipf (YCSB's default) or sequential; load is always
                               sequential
          --hot PART:SHARE     the first PART of the keys gets SHARE of the requests, evenly;
                               the other keys get the rest: 0.1:0.9
          --single-hot-key     one key, in the middle, gets nine requests of ten
          --duration TIME      such as 500ms or 1m; default: 10s
          --requests N         stop after N requests instead
          --table NAME         default: bench; a workload that writes creates it if it is missing
          --command KIND       hset (default: HSET and HGET on the table) or set (SET and GET, for
                               a plain Redis)
          --seed N             random seed for keys and values; default: 1
          --json               the report as JSON
          --plot FILE          write an SVG chart of throughput and latency over time
          --version            print the version
          -h, --help           this text

        Stalls: for each key the longest time from a request's issue to a successful response. A
        request that failed goes on until one for its key succeeds, which is sent again at
        once. The report has the quantiles over all keys requested (up to 16 million). Silence is
        the longest time in which no request at all succeeded.

        The password, if required, is read from REDISCLI_AUTH in the environment, as redis-cli
        does.

        Exit codes: 0 no error occurred, 1 errors occurred, 2 usage.

        Examples:
          kvbench --port 7000 --workload load --records 1000000 --pipeline 16
          kvbench --port 7000 --workload get --keys zipf --duration 30s
          kvbench --port 7000 --workload mixed --reads 0.9 --hot 0.1:0.9 --json
          kvbench --port 6379 --workload put --command set --wait 1 --json
          kvbench --port 7000 --workload ycsb-a --rate 5000 --plot ycsb-a.svg
        """
}
