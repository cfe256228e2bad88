// One key, which any thread may look up for the engine's owner.

import KVBase
import Synchronization
import Threads

final class SharedLookUp: Sendable {
    struct Finding {
        /// The value; nil if there is no record.
        var value: Bytes?
        /// The time that the look-up took.
        var time: Nanoseconds
    }

    private enum Stage {
        case open
        /// The look-up is running. The semaphore is set once the owner waits for it.
        case underWay(Semaphore?)
        case found(Finding)
        /// The result was consumed, or the lookup is left to the owner.
        case over
    }

    let key: Bytes
    private let stage = Mutex(Stage.open)

    init(_ key: UnsafeRawBufferPointer) { self.key = Bytes(key) }

    var isUnderWay: Bool { stage.withLock { if case .underWay = $0 { true } else { false } } }

    /// The size of the found value that has not been taken yet, or 0 while the lookup runs. Nil if the lookup has not
    /// begun, or is over.
    var heldByteCount: Int? {
        stage.withLock { stage in
            switch stage {
            case .open, .over: nil
            case .underWay: 0
            case .found(let finding): finding.value?.count ?? 0
            }
        }
    }

    /// Marks the lookup as running, and returns true; the caller must then call `end`. Returns false if another thread
    /// has begun it, or it is over.
    func begin() -> Bool {
        stage.withLock { stage in
            guard case .open = stage else { return false }
            stage = .underWay(nil)
            return true
        }
    }

    /// Ends the look-up with its result, or with nil if it failed.
    func end(with finding: Finding?) {
        let awaited: Semaphore? = stage.withLock { stage in
            guard case .underWay(let awaited) = stage else { return nil }
            stage = finding.map { .found($0) } ?? .over
            return awaited
        }
        awaited?.signal()
    }

    /// Blocks the engine's owner thread while the lookup is running. If the lookup has not begun, it is cancelled, so
    /// that no thread begins it afterwards.
    func wait() {
        let ended = Semaphore()
        let isUnderWay = stage.withLock { stage in
            if case .open = stage { stage = .over }
            guard case .underWay = stage else { return false }
            stage = .underWay(ended)
            return true
        }
        if isUnderWay { ended.wait() }
    }

    /// Removes and returns the result, for the engine's owner thread; nil if there is none yet. Either way the lookup
    /// is then over, and a later result is discarded.
    func take() -> Finding? {
        guard case .found(let finding) = stage.withLock({ exchange(&$0, with: .over) }) else {
            return nil
        }
        return finding
    }
}
