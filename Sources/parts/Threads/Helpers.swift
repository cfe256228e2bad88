// Threads that join in a short piece of work, while its owner waits for the end.

import KVBase

/// They are started when they are first wanted, and then stay: to wake one costs far less.
///
/// `@unchecked`: one thread at a time calls `share`.
public final class Helpers: @unchecked Sendable {
    public let countMax: Int
    private let name: String
    private let offer = Offer()
    private var threads: [NamedThread] = []

    /// The threads are called `name-1` and so on.
    public init(name: String, countMax: Int) {
        self.name = name
        self.countMax = countMax
    }

    deinit {
        offer.close()
        for thread in threads { thread.join() }
    }

    /// Does `own`, while up to `count` helpers do `theirs`, and returns when all who began have ended. None begins once
    /// `own` has ended: so that must be able to do all the work, and nobody waits for a helper that got no processor.
    public func share(with count: Int, theirs: @escaping @Sendable () -> Void, own: () -> Void) {
        while threads.count < min(count, countMax),
            let thread = try? NamedThread(
                name: "\(name)-\(threads.count + 1)", { [offer] in offer.serve() })
        {
            threads.append(thread)
        }
        offer.make(theirs, places: min(count, threads.count))
        own()
        offer.withdraw()
    }
}

/// `@unchecked`: the monitor guards all that changes.
private final class Offer: @unchecked Sendable {
    private let monitor = Monitor()
    private let lastEnded = Semaphore()
    /// Nil once it is withdrawn.
    private var work: (@Sendable () -> Void)?
    private var freePlaces = 0
    private var working = 0
    private var isClosed = false

    func make(_ work: @escaping @Sendable () -> Void, places: Int) {
        monitor.locked { (self.work, freePlaces) = (work, places) }
        for _ in 0..<places { monitor.wakeOne() }
    }

    func withdraw() {
        let waits = monitor.locked {
            (work, freePlaces) = (nil, 0)
            return working > 0
        }
        if waits { lastEnded.wait() }
    }

    func close() {
        monitor.locked { isClosed = true }
        monitor.wakeAll()
    }

    func serve() {
        while let taken = take() {
            taken()
            let isAwaited = monitor.locked {
                working -= 1
                return working == 0 && work == nil
            }
            if isAwaited { lastEnded.signal() }
        }
    }

    private func take() -> (@Sendable () -> Void)? {
        monitor.locked {
            while freePlaces == 0, !isClosed { monitor.wait() }
            guard !isClosed else { return nil }
            freePlaces -= 1
            working += 1
            return work
        }
    }
}
