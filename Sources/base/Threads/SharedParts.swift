// Work in parts, of which each thread takes the next until none is left.

import KVBase
import Synchronization

/// `@unchecked`: `work` is touched only by who has taken a part, and its owner waits for all parts.
final class SharedParts: @unchecked Sendable {
    /// To fall asleep and be woken takes about as long.
    private static let spinMax = Nanoseconds.microseconds(100)

    private let count: Int
    /// No reference: a helper that comes late must not be the last to hold what the work is about.
    private let work: UnsafePointer<(Int) -> Void>
    private let taken = Atomic<Int>(0)
    private let done = Atomic<Int>(0)
    private let allDone = Semaphore()

    /// `count`: at least one. `work`: valid until `wait` has returned.
    init(count: Int, _ work: UnsafePointer<(Int) -> Void>) {
        (self.count, self.work) = (count, work)
    }

    func takeAll() {
        while case let part = taken.add(1, ordering: .relaxed).oldValue, part < count {
            carryOut(part)
            if done.add(1, ordering: .acquiringAndReleasing).newValue == count { allDone.signal() }
        }
    }

    /// Not inlined, so that the closure is let go of before its part counts as done.
    @inline(never) private func carryOut(_ part: Int) { work.pointee(part) }

    /// Once, behind the owner's own `takeAll`. Returns how long it took.
    func wait() -> Nanoseconds {
        let began = Instant.monotonic
        while done.load(ordering: .relaxed) < count, .monotonic - began < Self.spinMax {}
        allDone.wait()
        return .monotonic - began
    }
}
