// Work in parts, of which each thread takes the next until none is left.

import KVBase
import Synchronization

/// `@unchecked`: only a thread that has taken a part uses `work`, and the owner waits for all.
final class SharedParts: @unchecked Sendable {
    /// How long to spin, which is about what sleeping and being woken would take.
    private static let spinMax = Nanoseconds.microseconds(100)

    private let count: Int
    /// A pointer, so that a late helper cannot become the last owner of what the work captures.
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

    /// Not inlined, so that the closure is released before its part counts as done.
    @inline(never) private func carryOut(_ part: Int) { work.pointee(part) }

    /// Call once, after the owner's own `takeAll`. Returns how long it waited.
    func wait() -> Nanoseconds {
        let began = Instant.monotonic
        while done.load(ordering: .relaxed) < count, .monotonic - began < Self.spinMax {}
        allDone.wait()
        return .monotonic - began
    }
}
