// Runs a blocking call concurrently for many inputs.

import Synchronization

/// Calls `body` for each item, on up to `atOnce` threads, and returns the results in the order of
/// the items. `progress` gets the number of finished items; its calls do not overlap.
public func inParallel<Item: Sendable, Value: Sendable>(
    _ items: [Item], atOnce: Int, progress: @escaping @Sendable (Int) -> Void = { _ in },
    _ body: @escaping @Sendable (Item) -> Value
) -> [Value] {
    let calls = ParallelCalls(items, progress, body)
    var threads: [NamedThread] = []
    for _ in 0..<min(atOnce, items.count) {
        if let thread = try? NamedThread(name: "crew", { calls.work() }) { threads.append(thread) }
    }
    // If no thread could be created, the caller does all the work.
    if threads.isEmpty { calls.work() }
    for thread in threads { thread.join() }
    return calls.results()
}

private final class ParallelCalls<Item: Sendable, Value: Sendable>: Sendable {
    private struct State {
        var next = 0
        var done = 0
        var results: [Value?]
    }

    private let items: [Item]
    private let progress: @Sendable (Int) -> Void
    private let body: @Sendable (Item) -> Value
    private let state: Mutex<State>

    init(
        _ items: [Item], _ progress: @escaping @Sendable (Int) -> Void,
        _ body: @escaping @Sendable (Item) -> Value
    ) {
        self.items = items
        self.progress = progress
        self.body = body
        state = Mutex(State(results: [Value?](repeating: nil, count: items.count)))
    }

    func work() {
        while let index = nextIndex() {
            let value = body(items[index])
            state.withLock { state in
                state.results[index] = value
                state.done += 1
                progress(state.done)
            }
        }
    }

    private func nextIndex() -> Int? {
        state.withLock { state in
            guard state.next < items.count else { return nil }
            state.next += 1
            return state.next - 1
        }
    }

    func results() -> [Value] { state.withLock { $0.results.compactMap { $0 } } }
}
