import BackupCore
import KVBase
import LSMEngine
import LeaderCommands
import SecurityCore
import Synchronization

/// A node's one memory budget (docs/internals/memory.md#node). Programs on worker threads reserve their part through
/// `WorkerSchedule`. Everything else holds a `Claim`, and claims always leave enough for one large and one small
/// program, because most of them end only when a program has run.
final class NodeMemory: Sendable {
    /// Bytes of the budget, which are free again when this object is deallocated.
    final class Claim {
        private let memory: NodeMemory
        private let user: UInt64
        private(set) var byteCount = 0
        /// The part of `byteCount` that `overdraw` has added although it did not fit.
        private var overdraft = 0

        /// Creates a claim of no bytes.
        init(on memory: NodeMemory, for user: UInt64 = NodeMemory.noUser) {
            (self.memory, self.user) = (memory, user)
        }

        deinit {
            setOverdraft(0)
            set(to: 0)
        }

        /// Changes the claim to `wanted` bytes if they fit, and returns whether they do.
        func resize(to wanted: Int) -> Bool { change(to: wanted, isForced: false) }

        /// Changes the claim to `used` bytes, which exist already. Returns whether they fit.
        @discardableResult func set(to used: Int) -> Bool { change(to: used, isForced: true) }

        /// Like `set`, but bytes that do not fit take nothing from programs. Use it for requests that may wait for a
        /// program, which could otherwise not start until they are gone.
        func overdraw(to used: Int) -> Bool {
            let covered = byteCount - overdraft
            let fits = set(to: used)
            setOverdraft(fits ? 0 : max(0, used - covered))
            return fits
        }

        private func setOverdraft(_ bytes: Int) {
            let growth = bytes - exchange(&overdraft, with: bytes)
            if growth != 0 { memory.state.withLock { $0.overdraft += growth } }
        }

        private func change(to wanted: Int, isForced: Bool) -> Bool {
            guard wanted > 0 || byteCount > 0 else { return true }
            let (user, held) = (user, byteCount)
            let fits = memory.state.withLock { state in
                state.claims.add(-held, to: user)
                let fits =
                    wanted == 0
                    || state.claims.admits(wanted, for: user, leaving: state.workers.keptBytes)
                state.claims.add(fits || isForced ? wanted : held, to: user)
                return fits
            }
            if fits || isForced { byteCount = wanted }
            return fits
        }
    }

    private struct State {
        var claims: MemoryBudget<UInt64>
        var workers = WorkerSchedule()
        var overdraft = 0
    }

    /// The holder of the claims that the node cannot attribute to a user.
    static let noUser: UInt64 = 0
    /// The most bytes of a program's commands, or of its replies, as `TransferSize` accepts them.
    static let transferBytesMax = TransferSize.bytesMax + (1 << 20)

    /// The bounds of `queueBytes`. The lower one exceeds what a follower collects before it applies entries.
    private static let queueBytesRange = (64 << 10)...(16 << 20)

    let bytesMax: Int
    private let state: Mutex<State>
    private let queueShare = Atomic(NodeMemory.queueBytesRange.upperBound)

    init(bytesMax: Int) {
        self.bytesMax = bytesMax
        state = Mutex(State(claims: MemoryBudget(bytesMax: bytesMax)))
    }

    /// Derives the budget from the memory that the process may use, of which caches, memtables and the data backup
    /// take `fixedBytes`. A quarter of the rest is left for the logs, background work and the allocator.
    convenience init(memoryBytes: UInt64, fixedBytes: Int) {
        let total = Int(clamping: memoryBytes)
        self.init(
            bytesMax: max((total - fixedBytes) / 4 * 3, total / 4, 3 * WorkerSchedule.smallBytes))
    }

    convenience init(memoryBytes: UInt64, _ settings: NodeSettings) {
        let memtableBytes = settings.dataDirectories.count * LSMOptions().overlayBytesMax
        let backupBytes =
            settings.dataBackup == nil
            ? 0 : ChangeTap.Bounds(spoolBytes: 0, memoryBytes: memoryBytes).nodeBytes
        self.init(
            memoryBytes: memoryBytes, fixedBytes: settings.cacheBytes + memtableBytes + backupBytes)
    }

    /// The most memory that one program may have. It fits the budget together with its commands, the copy of its
    /// replies and a small program.
    var programBytesMax: Int {
        let small = WorkerSchedule.reservation(for: WorkerSchedule.smallBytes)
        return max(bytesMax - small - 2 * Self.transferBytesMax, (bytesMax - small) / 3)
    }

    /// The largest claim that can ever fit.
    var claimBytesMax: Int { bytesMax - state.withLock { $0.workers.keptBytesMin } }

    /// The bytes that each queue of a replica may hold without a claim: its writes, its programs and its apply backlog.
    /// So a group that keeps up never waits for memory, and every group makes progress while the budget is full.
    var queueBytes: Int { queueShare.load(ordering: .relaxed) }

    /// Sets `queueBytes` to an equal part, for each of the node's replicas, of 1/32 of the budget.
    func divideQueueBytes(among replicaCount: Int) {
        let (share, range) = (bytesMax / 32 / max(1, replicaCount), Self.queueBytesRange)
        queueShare.store(min(max(share, range.lowerBound), range.upperBound), ordering: .relaxed)
    }

    var claimedBytes: Int { state.withLock { $0.claims.usedBytes } }

    /// Returns true, once, after claims for much memory have ended.
    func takeDecline() -> Bool { state.withLock { $0.claims.takeDecline() } }

    /// Calls `body` with the schedule of the worker threads, which knows what the claims leave to it.
    func withWorkers<Result: Sendable>(_ body: (inout WorkerSchedule) -> Result) -> Result {
        state.withLock { state in
            state.workers.bytesMax = state.claims.freeBytes + state.overdraft
            return body(&state.workers)
        }
    }
}
