import ControllerCore
import EventLoop
import KVBase
import RPC
import WireProtocol

/// Feeds events to the deterministic `Controller` and hands its effects to `perform`, in order. It also tells the other
/// parts of the daemon whether this controller is the active one.
final class CoreDriver {
    let name: String
    let loop: EventLoop
    let backend: any MetadataBackend
    let address: AdvertisedAddress
    let clock: ClusterClock
    /// The callback that carries out one effect of the core. It may call `step` again.
    var perform: (ControllerEffect) -> Void = { _ in }
    /// Sees each step before its effects are carried out, so that the simulator can check invariants.
    var stepObserver: ((ControllerEvent, [ControllerEffect]) -> Void)?

    /// The core state machine, which is nil on a standby. `Election` installs and removes it.
    private(set) var controller: Controller?
    private(set) var isStopping = false
    /// Why this process will never take over again, or nil.
    var haltReason: String?
    /// Whether the effect being performed comes from a core that has resigned. If the effect fails a request, the
    /// request's change may nevertheless have been stored.
    private(set) var isResigning = false
    /// The effects of the outermost `step` call and of the calls nested in it, kept in order until all are carried out.
    private var due: [(effect: ControllerEffect, isResigning: Bool)] = []

    init(
        name: String, loop: EventLoop, backend: any MetadataBackend, address: AdvertisedAddress,
        clock: ClusterClock
    ) {
        self.name = name
        self.loop = loop
        self.backend = backend
        self.address = address
        self.clock = clock
    }

    func install(_ controller: Controller?) { self.controller = controller }

    /// Makes `step` ignore all later events, for shutdown.
    func stop() { isStopping = true }

    func step(_ event: ControllerEvent) {
        guard controller != nil, !isStopping else { return }
        var effects = ControllerEffects()
        controller?.step(event, now: loop.now, into: &effects)
        stepObserver?(event, effects.list)
        let isResigning = controller?.hasResigned ?? false
        due += effects.list.map { ($0, isResigning) }
        // A nested step only queues its effects, so that transactions keep their order.
        guard due.count == effects.list.count else { return }
        var index = 0
        while index < due.count {
            self.isResigning = due[index].isResigning
            perform(due[index].effect)
            index += 1
        }
        due.removeAll(keepingCapacity: true)
        self.isResigning = false
    }

    func sendWallClock() { step(.clock(clock.time / 1_000_000)) }

    // MARK: Role

    /// Whether this controller is active, and it is certain that no other controller can be active at this instant.
    var isActive: Bool {
        guard let controller, controller.isActive, !isStopping else { return false }
        return backend.isAlone(at: loop.now)
    }

    /// The role that this controller announces to nodes and routers.
    var role: ControllerRole {
        if let controller, controller.isActive, !isStopping {
            return ControllerRole(
                isActive: true, activeController: name, address: address.text,
                formatVersions: .init(
                    term: controller.term, finalized: controller.formatVersion,
                    finalization: controller.formatUpgrade.closing?.number ?? 0))
        }
        let leader = backend.leader
        let isOwn = leader?.name == name
        return ControllerRole(
            isActive: false, activeController: isOwn ? "" : leader?.name ?? "",
            address: isOwn ? "" : leader?.address ?? "")
    }

    /// Why this controller cannot become active. Nil if nothing but another active controller prevents it.
    var obstacle: String? { haltReason ?? backend.obstacle }

    /// Whether this controller has halted because the nodes or the backend revealed a rollback of the metadata.
    var metadataWentBack: Bool { haltReason != nil || backend.isHistoryLost }

    /// The `.notLeader` error with which to refuse a request while this controller is not active. It gives the reason
    /// or names the active controller, if known.
    var notActiveError: DatabaseError {
        let role = role

        if let obstacle {
            return DatabaseError(.notLeader, "\(name) is not active: \(obstacle)")
        }
        return DatabaseError(
            .notLeader,
            role.activeController.isEmpty
                ? "\(name) is not active, and knows of no active controller"
                : "\(name) is not active; the active controller is \(role.activeController) at \(role.address)"
        )
    }

    /// Returns the core's state. Throws on a standby.
    func requireController() throws(DatabaseError) -> Controller {
        guard let controller else { throw notActiveError }
        return controller
    }
}

extension EventLoop {
    /// Milliseconds since 1970.
    static func wallClockMillis() -> UInt64 { wallClockNanoseconds() / 1_000_000 }
}
