// A program on a machine of its own, and the connections between programs.

import KVBase

final class SimulatedProcess {
    /// In the network.
    let place: Int
    let name: String
    let clock: DriftingClock
    /// By so much its wall clock is ahead.
    let wallSkew: Nanoseconds
    /// By so many nanoseconds somebody has set it forward, or back.
    var wallStep: Int64 = 0
    /// Rises with each start and each end: what was under way before does not concern it any more.
    private(set) var life: UInt64 = 0
    private(set) var isUp = false
    private(set) var isPaused = false
    /// What came while it was paused, in order.
    private(set) var inbox: [() -> Void] = []
    /// Follows each event.
    var endTurn: () -> Void = {}

    init(place: Int, name: String, clock: DriftingClock, wallSkew: Nanoseconds) {
        self.place = place
        self.name = name
        self.clock = clock
        self.wallSkew = wallSkew
    }

    var isRunning: Bool { isUp && !isPaused }

    func start() {
        life += 1
        isUp = true
    }

    func end() {
        life += 1
        isUp = false
        isPaused = false
        inbox.removeAll()
    }

    func pause() { isPaused = isUp }

    /// An event at its turn, or in its socket buffers.
    func take(_ body: @escaping () -> Void) {
        guard !isPaused else { return inbox.append(body) }
        body()
        if isUp { endTurn() }
    }

    /// Finds everything that has come meanwhile.
    func resume() {
        isPaused = false
        let waiting = inbox
        inbox.removeAll()
        for body in waiting where isUp { take(body) }
    }
}

/// A connection. What is sent arrives, in order, or the connection breaks.
final class Wire {
    let number: UInt32
    /// Who dialled, and who was dialled.
    let ends: [SimulatedProcess]
    /// What each end does when it breaks.
    var didClose: [() -> Void] = [{}, {}]
    /// Ends for which it is over.
    var isClosed = [false, false]
    /// By the end that sends: something was lost, so that nothing more arrives.
    var isStuck = [false, false]
    /// By the end that receives: when the newest arrives.
    var arrivals: [UInt64] = [0, 0]

    init(number: UInt32, from: SimulatedProcess, to: SimulatedProcess) {
        self.number = number
        ends = [from, to]
    }
}
