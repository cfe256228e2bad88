// Divides work into numbered parts, which threads claim until none is left.

import KVBase
import Synchronization

/// The parts of one job that an owner thread shares with helper threads.
///
/// `@unchecked`: only a thread that has claimed a part uses `work`, and the owner waits for all.
final class SharedParts: @unchecked Sendable {
    /// How long `wait` spins before it sleeps, which is about what sleeping and being woken would
    /// take.
    private static let spinMax = Nanoseconds.microseconds(100)

    private let count: Int
    /// The closure that runs one numbered part. It is a pointer, so that a helper thread that starts late cannot become
    /// the last owner of what the closure captures.
    private let work: UnsafePointer<(Int) -> Void>
    private let claimed = Atomic<Int>(0)
    private let done = Atomic<Int>(0)
    private let allDone = Semaphore()

    /// Prepares to run `work` for each index in `0..<count`. `count` must be at least one, and `work` must stay valid
    /// until `wait` has returned.
    init(count: Int, _ work: UnsafePointer<(Int) -> Void>) {
        (self.count, self.work) = (count, work)
    }

    func runAll() {
        while case let part = claimed.add(1, ordering: .relaxed).oldValue, part < count {
            runPart(part)
            if done.add(1, ordering: .acquiringAndReleasing).newValue == count { allDone.signal() }
        }
    }

    /// Runs one part. It is not inlined, so that the closure is released before the part counts as
    /// done.
    @inline(never) private func runPart(_ part: Int) { work.pointee(part) }

    /// Waits until all parts are done, and returns how long that took. The owner calls it once,
    /// after its own `runAll`.
    func wait() -> Nanoseconds {
        let began = Instant.monotonic
        while done.load(ordering: .relaxed) < count, .monotonic - began < Self.spinMax {}
        allDone.wait()
        return .monotonic - began
    }
}
