// Deferred responses from other threads. The connection is suspended while the server handles
// others.

import CMicroHTTPD
import Synchronization

/// A pointer to a libmicrohttpd connection or server. `@unchecked`: the library does its own
/// locking.
private struct Handle: @unchecked Sendable {
    let pointer: OpaquePointer
}

/// The handle through which a deferred handler sends the response to one request.
public final class AdminReply: Sendable {
    private struct State {
        /// The suspended connection; nil once the response was sent.
        var connection: Handle?
        var response: AdminResponse?
    }

    fileprivate let server: Handle
    private let state: Mutex<State>

    fileprivate init(_ connection: Handle) {
        server = Handle(pointer: rangekeeper_mhd_server(connection.pointer))
        state = Mutex(State(connection: connection))
    }

    /// Sends the response, from any thread. Only the first call has an effect.
    public func send(_ response: AdminResponse) {
        state.withLock { state in
            guard let connection = state.connection else { return }
            state = State(connection: nil, response: response)
            MHD_resume_connection(connection.pointer)
        }
    }

    var response: AdminResponse? { state.withLock(\.response) }
    fileprivate var isOpen: Bool { state.withLock { $0.connection != nil } }
}

/// The suspended requests of all servers. A server must have none when it stops.
final class SuspendedRequests: Sendable {
    private struct State {
        var replies: [AdminReply] = []
        var ending: Handle?
    }

    private let state = Mutex(State())

    /// Suspends the connection, and returns the handle through which its response is sent later. Returns nil if the
    /// server is stopping. Must be called on the server's thread.
    func add(_ connection: OpaquePointer) -> AdminReply? {
        let connection = Handle(pointer: connection)
        let reply = AdminReply(connection)
        return state.withLock { state in
            guard state.ending?.pointer != reply.server.pointer else { return nil }
            state.replies.removeAll { !$0.isOpen }
            state.replies.append(reply)
            MHD_suspend_connection(connection.pointer)
            return reply
        }
    }

    /// Responds to the server's suspended requests with status 503, and then stops the server.
    func end(_ server: OpaquePointer) {
        let ending = Handle(pointer: server)
        let replies = state.withLock { state in
            state.ending = ending
            return state.replies.filter { $0.server.pointer == ending.pointer }
        }
        for reply in replies { reply.send(.text("the server is shutting down\n", status: 503)) }
        MHD_stop_daemon(server)
        // A later server may get the same address in memory.
        state.withLock { $0.ending = nil }
    }
}
