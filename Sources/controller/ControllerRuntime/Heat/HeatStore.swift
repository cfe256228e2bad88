import AdminAPI
import ControllerCore
import EventLoop
import KVBase
import LoadHistory
import Synchronization
import SystemdSupport
import Threads

/// This controller's load history: ingestion, queries and persistence. Jobs run serially off the event loop, because a
/// month's heat map covers thousands of columns.
final class HeatStore {
    /// The approximate size limit of one response that copies load history to another controller.
    private static let copyBytesMax = 256 << 10
    /// The time before a failed read of the file is retried.
    private static let readInterval = Nanoseconds.seconds(60)
    private static let saveInterval = Nanoseconds.seconds(300)
    private static let askInterval = Nanoseconds.seconds(15)
    private static let copyTimeout = Nanoseconds.seconds(5)
    /// The most queries that may be pending. Further queries fail with `.overloaded`.
    private static let waitingMax = 16

    /// The values of `by` and `kind` in `API.CopyHeat` with which a controller asks for per-node and per-client
    /// history.
    private static let byNode = "node"
    private static let clientKind = "client"

    /// The state of replication from another controller.
    private struct Peer {
        var mark: String?
        var askedAt: Instant
        var isAsked = false
    }

    /// The history. Only background jobs use it, so that the event loop never waits for its lock.
    private let history = HistoryBox()
    private let path: String
    private let loop: EventLoop
    private let log: ComponentLog
    private let jobs: BackgroundJobs
    /// The queue for reading and saving the history files. It is separate from `jobs`, because a disk may stall.
    private let files: BackgroundJobs
    /// When to read the history files next. `.distantFuture` once a read has started, unless it fails for a reason
    /// other than a damaged file or one from a later release.
    private var readsAt = Instant.origin
    private var savedAt: Instant
    private var waiting = 0
    private var peers: [String: Peer] = [:]

    private final class HistoryBox: Sendable {
        private struct State {
            var history = HeatHistory()
            /// The file to save the history to; nil until the existing files have been read. It stays nil if a later
            /// release wrote them, so that they are left untouched.
            var file: HeatFile?
            /// The value of `history.newestChange` when the history was last saved.
            var savedChange: UInt64 = 0
        }

        private let state = Mutex(State())
        /// A random ID of this process's copy of the history. It is part of the position (`mark`) that other
        /// controllers copy from, so that a position from an earlier process is ignored.
        private let name = Host.randomSeed()

        var value: HeatHistory { state.withLock { $0.history } }

        func add(_ count: HeatCount) { state.withLock { $0.history.add(count) } }

        func add(_ records: [HeatRecord]) {
            let now = UInt32(clamping: EventLoop.wallClockNanoseconds() / 60_000_000_000)
            state.withLock { state in
                for record in records { state.history.add(record, now: now) }
            }
        }

        func read(_ file: HeatFile) throws(DatabaseError) {
            // A damaged file does not prevent reading the others, and is rewritten.
            var damage: DatabaseError?
            for kind in HeatFile.kinds {
                do throws(DatabaseError) { add(try file.of(kind).read()) } catch {
                    guard error.fault == .damaged else { throw error }
                    damage = error
                }
            }
            state.withLock { $0.file = file }
            if let damage { throw damage }
        }

        /// Writes the whole history to its files, unless it is unchanged or the files have not been read yet.
        func save() throws(DatabaseError) {
            let due = state.withLock {
                state -> (file: HeatFile, records: [HeatRecord], change: UInt64)? in
                guard let file = state.file, state.history.newestChange > state.savedChange else {
                    return nil
                }
                return (file, state.history.records().records, state.history.newestChange)
            }
            guard let due else { return }
            for kind in HeatFile.kinds {
                try due.file.of(kind).write(due.records.filter { $0.partsKind == kind })
            }
            state.withLock { $0.savedChange = due.change }
        }

        func copy(after mark: String?, kinds: [HeatPart.Kind], bytesMax: Int) -> HeatCopy {
            let parts = (mark ?? "").split(separator: ".")
            let isOwn = parts.count == 2 && UInt64(hex: parts[0]) == name
            let after = isOwn ? UInt64(parts[1]) ?? 0 : 0
            let (records, through, newest) = state.withLock { state in
                let (records, through) = state.history.records(after: after, bytesMax: bytesMax)
                return (records, through, state.history.newestChange)
            }
            var writer = ByteWriter()
            records.filter { $0.partsKind.map(kinds.contains) ?? true }.encode(into: &writer)
            var text: Bytes = []
            Base64.append(writer.bytes, to: &text)
            return HeatCopy(
                mark: "\(hex(name)).\(through)", more: through < newest,
                records: String(decoding: text, as: UTF8.self))
        }
    }

    init(directory: String, loop: EventLoop, log: ComponentLog) {
        path = directory + "/heat"
        self.loop = loop
        self.log = log
        jobs = BackgroundJobs(loop)
        files = BackgroundJobs(loop)
        savedAt = loop.now
    }

    /// Saves the unsaved history, and ends the background jobs.
    func close() {
        jobs.close()
        files.close()
        do throws(DatabaseError) { try history.save() } catch { cannotWrite(error) }
    }

    // MARK: The file

    /// Loads and saves the history when that is due. Called twice a second; `cluster` is 0 until it is known.
    func advance(cluster: UInt64) {
        if cluster != 0, loop.now >= readsAt {
            readsAt = .distantFuture
            let file = HeatFile(path: path, cluster: cluster)
            files.run("heat-file") { [history] () throws(DatabaseError) in
                try history.read(file)
            } _: { [weak self] result in
                guard let self, case .failure(let error) = result else { return }
                log.warning(
                    "cannot read the load history; continuing without it",
                    [LogField("reason", error.message)])
                // The cause may be transient, such as a lack of threads or descriptors.
                if error.fault != .damaged, error.fault != .newer {
                    readsAt = loop.now + Self.readInterval
                }
            }
        }
        guard loop.now - savedAt >= Self.saveInterval else { return }
        savedAt = loop.now
        files.run("heat-file") { [history] () throws(DatabaseError) in
            try history.save()
        } _: { [weak self] result in
            if case .failure(let error) = result { self?.cannotWrite(error) }
        }
    }

    private func cannotWrite(_ error: DatabaseError) {
        log.warning("cannot save the load history", [LogField("reason", error.message)])
    }

    // MARK: Use

    /// Adds load that this controller has counted while active.
    func record(_ count: HeatCount) {
        jobs.run("heat") { [history] in
            history.add(count)
        } _: {
            (_: Result<Void, DatabaseError>) in
        }
    }

    func map(
        _ frame: HeatMap.Frame, _ completion: @escaping (Result<HeatMap, DatabaseError>) -> Void
    ) {
        ask({ history in HeatMap(history.value, frame) }, completion)
    }

    func knows(client: String, _ completion: @escaping (Result<Bool, DatabaseError>) -> Void) {
        ask({ $0.value.knows(client: client) }, completion)
    }

    /// Passes to `completion` the next batch of load history for another controller, starting after the position
    /// `question.mark`.
    func copy(
        for question: API.CopyHeat,
        _ completion: @escaping (Result<HeatCopy, DatabaseError>) -> Void
    ) {
        let mark = question.mark
        let kinds: [HeatPart.Kind] =
            (question.by == Self.byNode ? [.nodes] : [])
            + (question.kind == Self.clientKind ? [.clients] : [])
        ask({ $0.copy(after: mark, kinds: kinds, bytesMax: Self.copyBytesMax) }, completion)
    }

    private func ask<Value: Sendable>(
        _ work: @escaping @Sendable (HistoryBox) -> Value,
        _ completion: @escaping (Result<Value, DatabaseError>) -> Void
    ) {
        guard waiting < Self.waitingMax else {
            return completion(
                .failure(
                    DatabaseError(
                        .overloaded, "too many concurrent load history requests; try again")))
        }
        waiting += 1
        jobs.run("heat") { [history] in
            work(history)
        } _: { [weak self] result in
            self?.waiting -= 1
            completion(result)
        }
    }

    // MARK: Other controllers

    /// Requests new load history from each reachable controller that is due to be asked, so that the history survives
    /// as long as any controller has it. Called twice a second.
    func replicate(from peers: ControllerPeers) {
        for view in peers.reachable() {
            guard let request = request(to: view.name) else { continue }
            peers.send(request, to: view.rpc, timeout: Self.copyTimeout) { [weak self] in
                self?.receive($0, of: view.name)
            }
        }
    }

    /// Returns the next request for history to the named controller, or nil if none is due. Pass its response to
    /// `receive`.
    func request(to name: String) -> API.CopyHeat? {
        let peer = peers[name]
        if let peer, peer.isAsked || loop.now - peer.askedAt < Self.askInterval { return nil }
        peers[name] = Peer(mark: peer?.mark, askedAt: loop.now, isAsked: true)
        return API.CopyHeat(mark: peer?.mark, by: Self.byNode, kind: Self.clientKind)
    }

    func receive(_ response: Result<HeatCopy, DatabaseError>, of name: String) {
        guard case .success(let copy) = response,
            let bytes = Base64.decode(Bytes(copy.records.utf8))
        else {
            peers[name]?.isAsked = false
            return
        }
        jobs.run("heat") { [history] () throws(DatabaseError) in
            history.add(
                try ByteReader.decode(bytes) { (reader) throws(DatabaseError) in
                    try [HeatRecord](from: &reader)
                })
        } _: { [weak self] result in
            self?.peers[name]?.isAsked = false
            guard case .success = result else { return }
            self?.peers[name]?.mark = copy.mark
            if copy.more { self?.peers[name]?.askedAt = .origin }
        }
    }
}
