import NodeCore
import RPC

/// The open router sessions, by slot. A slot is reused once its connection is closed, and its generation tells the uses apart.
final class RouterSessions {
    private var slots: [RouterSession?] = []
    private var nextGeneration: UInt32 = 1
    /// The slots of the sessions to flush at the end of this turn.
    private var dirty: [Int32] = []

    var all: some Sequence<RouterSession> { slots.lazy.compactMap { $0 } }
    var count: Int { slots.count { $0 != nil } }

    func open(_ connection: RPCConnection) -> RouterSession {
        let slot = slots.firstIndex { $0 == nil } ?? slots.count
        let session = RouterSession(
            connection: connection, slot: Int32(slot), generation: nextGeneration)
        nextGeneration += 1
        if slot == slots.count { slots.append(session) } else { slots[slot] = session }
        return session
    }

    func close(_ session: RouterSession) { slots[Int(session.slot)] = nil }

    func isOpen(_ session: RouterSession) -> Bool { slots[Int(session.slot)] === session }

    /// The session on which the waiter's request arrived; nil if that session is closed or the request came from no
    /// session.
    subscript(waiter: Waiter) -> RouterSession? {
        guard waiter.slot >= 0, let session = slots[Int(waiter.slot)],
            session.generation == waiter.generation
        else { return nil }
        return session
    }

    /// Returns the session on which the waiter's request arrived, and schedules its flush at the end of this turn.
    /// Returns nil if that session is closed or the request came from no session.
    func session(of waiter: Waiter) -> RouterSession? {
        guard let session = self[waiter] else { return nil }
        scheduleFlush(of: session)
        return session
    }

    func scheduleFlush(of session: RouterSession) {
        guard !session.isDirty else { return }
        session.isDirty = true
        dirty.append(session.slot)
    }

    /// Hands the answers of the turn to the connections.
    func flush() {
        for slot in dirty { slots[Int(slot)]?.flush() }
        dirty.removeAll(keepingCapacity: true)
    }
}
