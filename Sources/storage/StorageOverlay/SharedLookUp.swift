// One key, which any thread may look up for the engine's owner.

import KVBase
import Synchronization
import Threads

final class SharedLookUp: Sendable {
    struct Finding {
        /// Nil: there is no record.
        var value: Bytes?
        /// That the look-up took.
        var time: Nanoseconds
    }

    private enum Stage {
        case open
        /// With what the owner waits on, once it does.
        case underWay(Semaphore?)
        case found(Finding)
        /// It was taken, or is left to the owner.
        case over
    }

    let key: Bytes
    private let stage = Mutex(Stage.open)

    init(_ key: UnsafeRawBufferPointer) { self.key = Bytes(key) }

    var isUnderWay: Bool { stage.withLock { if case .underWay = $0 { true } else { false } } }

    /// Of the value that waits to be taken; nil when none does, or is about to.
    var heldByteCount: Int? {
        stage.withLock { stage in
            switch stage {
            case .open, .over: nil
            case .underWay: 0
            case .found(let finding): finding.value?.count ?? 0
            }
        }
    }

    /// False when it is another thread's. Otherwise the caller has to `end` it.
    func begin() -> Bool {
        stage.withLock { stage in
            guard case .open = stage else { return false }
            stage = .underWay(nil)
            return true
        }
    }

    /// Nil: it has failed.
    func end(with finding: Finding?) {
        let awaited: Semaphore? = stage.withLock { stage in
            guard case .underWay(let awaited) = stage else { return nil }
            stage = finding.map { .found($0) } ?? .over
            return awaited
        }
        awaited?.signal()
    }

    /// For the owner. Returns when it is not under way; nobody begins with it afterwards.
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

    /// For the owner. Nil when nothing is found yet. Nothing comes of it afterwards.
    func take() -> Finding? {
        guard case .found(let finding) = stage.withLock({ exchange(&$0, with: .over) }) else {
            return nil
        }
        return finding
    }
}
