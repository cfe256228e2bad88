// What nodes, routers and controllers have in common.

import SimulatedHosts

public protocol SimulatedDaemon: AnyObject {
    var process: SimulatedProcess { get }
    /// Does nothing if the daemon is running.
    func start()
    /// SIGTERM. Returns before the daemon has stopped.
    func stop()
    /// A power loss.
    func crash()
}

extension SimulatedDaemon {
    public var name: String { process.name }

    public func restart() {
        crash()
        start()
    }
}

extension SimulatedNode: SimulatedDaemon {}
extension SimulatedRouter: SimulatedDaemon {}
extension SimulatedController: SimulatedDaemon {}
