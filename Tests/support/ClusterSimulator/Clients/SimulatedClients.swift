import ClientModel
import EventLoop
import KVBase
import SimulatedHosts

/// Connects a `Workload` to the routers, and reports to the recorder.
public final class SimulatedClients: ClientHost {
    public let process: SimulatedProcess
    public private(set) lazy var workload = Workload(host: self, seed: seed, options: options)
    private let routers: [SocketAddress]
    private let seed: UInt64
    private let options: WorkloadOptions
    private let recorder: Recorder
    /// Per client. Each new connection goes to the next router.
    private var links: [(socket: ClientSocket?, nextRouter: Int)]

    public init(
        world: World, routers: [SocketAddress], seed: UInt64, options: WorkloadOptions,
        recorder: Recorder
    ) {
        (self.routers, self.seed, self.options, self.recorder) = (routers, seed, options, recorder)
        links = (0..<options.clients).map { (nil, $0) }
        process = world.addProcess(name: "clients")
        process.start { _ in }
    }

    public var now: Instant { process.world.now }

    public func schedule(after delay: Nanoseconds, _ action: @escaping () -> Void) {
        process.world.schedule(after: delay, action)
    }

    public func send(_ bytes: Bytes, from client: Int) {
        (links[client].socket ?? connect(client)).write(bytes)
    }

    public func disconnect(_ client: Int) { links[client].socket.take()?.close() }

    public func didComplete(_ command: String, error: String?, description: () -> String) {
        recorder.count("request.\(command)")
        if let error { recorder.count("reply.\(error)") }
        recorder.trace(description())
    }

    public func didFind(_ violation: ClientViolation) {
        recorder.fail(violation.rule == .history ? .history : .service, violation.description)
    }

    private func connect(_ client: Int) -> ClientSocket {
        let router = links[client].nextRouter % routers.count
        let socket = ClientSocket(process: process, address: routers[router]) { [weak self] in
            self?.workload.receive(Bytes($0), for: client)
        } didBreak: { [weak self] in
            self?.links[client].socket = nil
            self?.workload.didDisconnect(client)
        }
        links[client] = (socket, router + 1)
        return socket
    }
}
