import AdminAPI
import ControllerCore
import Daemon
import FleetCore
import Glibc
import KVBase
import SecurityCore
import Threads

extension API {
    /// Requests a forecast, which simulates a failure or change on a copy of the cluster. It is declared here because
    /// it uses the simulator's types, which AdminAPI does not link.
    struct RunForecast: APIRequest {
        typealias Response = Forecast
        static let endpoint = Endpoint(
            "forecast", .viewer, .reads, "Simulate a failure or a change for the web console",
            isInternal: true)
        var question: Question
        /// The names of the nodes, zones and controllers whose loss is simulated, as for `kvctl cluster whatif`.
        var lose: [String]
        var fill: [String]
        /// Identifies the browser page. A new request cancels the page's previous one.
        var page: UInt32?
    }
}

/// The input of a forecast, apart from the copy of the cluster.
struct ForecastOrder: Codable, Sendable {
    var asked: API.RunForecast
    private var names: [String]
    private var acting: String
    private var live: [String]
    private var needed: Int
    private var leaderless: [LeaderlessGroup]

    init(_ asked: API.RunForecast, _ census: ControllerCensus) {
        self.asked = asked
        (names, acting, live) = (census.names, census.activeController, census.live)
        (needed, leaderless) = (census.needed, census.leaderless)
    }

    var census: ControllerCensus {
        ControllerCensus(
            names: names, activeController: acting, live: live, needed: needed,
            leaderless: leaderless)
    }
}

/// The child process that computes a forecast. It reads a `ForecastOrder` as JSON and a `ClusterCopy` from standard
/// input, each with a length prefix, and writes an error or the response to standard output. Parent and child are the
/// same program, so the format has no version.
enum ForecastChild {
    /// The sole command-line argument that makes `kvcontrollerd` run as the forecast child.
    static let argument = "--internal-forecast"

    static func run() -> Never {
        // The thread would otherwise be called `exe`.
        NamedThread.nameThisThread("forecast")
        limitResources()
        var writer = ByteWriter()
        do throws(DatabaseError) {
            let (order, copy) = (try readPiece(), try readPiece())
            // The controller keeps the pipe open, so it closes when the controller ends or restarts for any reason.
            _ = try NamedThread(name: "parent") {
                var byte: UInt8 = 0
                while read(STDIN_FILENO, &byte, 1) < 0, errno == EINTR {}
                _exit(1)
            }
            let response = AdminJSON.encode(AdminSuccess(result: try forecast(order, copy)))
            writer.write(DatabaseError?.none)
            writer.write(response)
        } catch {
            writer.write(error)
            writer.write(Bytes())
        }
        var rest = writer.take()[...]
        while !rest.isEmpty {
            let count = rest.withUnsafeBytes { write(STDOUT_FILENO, $0.baseAddress, $0.count) }
            guard count >= 0 || errno == EINTR else { _exit(1) }
            rest = rest.dropFirst(max(count, 0))
        }
        _exit(0)
    }

    private static func forecast(_ json: Bytes, _ bytes: Bytes) throws(DatabaseError) -> Forecast {
        guard let order: ForecastOrder = try? AdminJSON.decode(json) else {
            throw DatabaseError(.malformed, "invalid forecast request")
        }
        let copy = try ClusterCopy(bytes)
        var question = order.asked.question
        let names = Names(copy, order.census)
        for name in order.asked.lose { try names.lose(name, in: &question) }
        for name in order.asked.fill { try names.fill(name, in: &question) }
        return try Forecaster.forecast(question, about: copy, order.census)
    }

    /// Limits the resources of this process. Failures are ignored, because a forecast works without the limits.
    private static func limitResources() {
        // Any viewer can repeat a forecast that crashes, which must not fill the disk with core dumps.
        var limit = rlimit(rlim_cur: 0, rlim_max: 0)
        setrlimit(__rlimit_resource_t(RLIMIT_CORE.rawValue), &limit)
        // The child should fail before the OOM killer has to choose, and be its first choice otherwise.
        let bytes = rlim_t(ProcessLimits.memoryBytes() / 2)
        limit = rlimit(rlim_cur: bytes, rlim_max: bytes)
        setrlimit(__rlimit_resource_t(RLIMIT_DATA.rawValue), &limit)
        let score = open("/proc/self/oom_score_adj", O_WRONLY)
        guard score >= 0 else { return }
        _ = write(score, "1000", 4)
        close(score)
    }

    private static func readPiece() throws(DatabaseError) -> Bytes {
        let count = try ByteReader.decode(try readInput(4)) { (reader) throws(DatabaseError) in
            try reader.readUInt32()
        }
        return try readInput(Int(count))
    }

    private static func readInput(_ count: Int) throws(DatabaseError) -> Bytes {
        var bytes: Bytes = []
        var buffer = Bytes(repeating: 0, count: 64 << 10)
        while bytes.count < count {
            let wanted = min(buffer.count, count - bytes.count)
            let got = read(STDIN_FILENO, &buffer, wanted)
            if got < 0, errno == EINTR { continue }
            guard got > 0 else {
                throw DatabaseError(.malformed, "the forecast request is truncated")
            }
            bytes += buffer[..<got]
        }
        return bytes
    }
}
