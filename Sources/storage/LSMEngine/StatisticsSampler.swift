// Keeps RocksDB's properties off the event loop: they take its global lock, and some visit every file.

import KVBase
import StorageAPI
import Synchronization
import Threads

/// Samples RocksDB's statistics on a thread of its own, on request. Any thread may use it.
final class StatisticsSampler: Sendable {
    typealias Measure = @Sendable () -> EngineStatistics

    /// A sample stays fresh for this many times as long as it took to measure, but between `lifetimeMin` and
    /// `lifetimeMax`.
    private static let costFactor = 50
    private static let lifetimeMin = Duration.milliseconds(200)
    private static let lifetimeMax = Duration.milliseconds(900)

    private struct State {
        var sample = EngineStatistics()
        var expiry = ContinuousClock.now
        var isRequested = false
    }

    private let state = Mutex(State())
    private let worker: WorkerThread

    init() throws(DatabaseError) { worker = try WorkerThread(name: "lsm-sample") }

    /// Returns the last sample without waiting, and requests a new one if it has expired.
    func latest(renewingWith measure: @escaping Measure) -> EngineStatistics {
        let (sample, expiry) = state.withLock { ($0.sample, $0.expiry) }
        if expiry <= .now { request(measure) }
        return sample
    }

    /// Has the thread take a sample, unless one is requested already.
    func request(_ measure: @escaping Measure) {
        guard !state.withLock({ exchange(&$0.isRequested, with: true) }) else { return }
        worker.submit { [self] in measureNow(measure) }
    }

    /// Takes a sample on the calling thread.
    func measureNow(_ measure: Measure) {
        let began = ContinuousClock.now
        let sample = measure()
        let lifetime = began.duration(to: .now) * Self.costFactor
        let expiry = began + min(max(lifetime, Self.lifetimeMin), Self.lifetimeMax)
        state.withLock { $0 = State(sample: sample, expiry: expiry) }
    }

    /// Ends the thread. No sample is taken after this returns.
    func close() { worker.close() }
}
