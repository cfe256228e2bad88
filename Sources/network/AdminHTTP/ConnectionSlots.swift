// Keeps room for new connections on an admin port, however slowly the open ones send or read.

import CMicroHTTPD
import Glibc
import SecurityCore
import Synchronization

/// Limits the connections of an admin port by evicting an open connection when a new one arrives at capacity. There is
/// no limit per client address, since behind a proxy all clients have the same address.
final class ConnectionSlots: Sendable {
    static let capacity = 512

    private final class Slot: Sendable {
        let socket: Int32

        init(socket: Int32) { self.socket = socket }
    }

    private struct State {
        var bySocket: [Int32: Slot] = [:]
        /// All open connections, as candidates for eviction. HTTP authenticates each request rather than the
        /// connection, so every connection counts as a pending login.
        var pending = PendingLogins<Slot>()
    }

    private let state = Mutex(State())

    func insert(_ socket: Int32, host: String) {
        state.withLock { state in
            if state.pending.count >= Self.capacity, let evicted = state.pending.evict() {
                // The library owns the descriptor, and closes it when it sees the end of the stream.
                shutdown(evicted.socket, Int32(SHUT_RDWR))
            }
            let slot = Slot(socket: socket)
            state.bySocket[socket] = slot
            state.pending.insert(slot, host: host)
        }
    }

    /// Forgets a connection. Call it before the descriptor is closed, since its number is then
    /// reused.
    func remove(_ socket: Int32) {
        state.withLock { state in
            if let slot = state.bySocket.removeValue(forKey: socket) { state.pending.remove(slot) }
        }
    }
}
