// The vitals of a simulated node: it uses no CPU time, and stalls while it is paused.

import KVBase
import NodeCore
import ShardCore
import SimulatedHosts
import Threads

@testable import NodeRuntime

final class SimulatedVitals: VitalsSource {
    private let process: SimulatedProcess
    private var meter = VitalsMeter(cpuTime: .zero, now: .monotonic)

    let threadClock: @Sendable () -> Nanoseconds = { .zero }
    let processTime = Nanoseconds.zero
    let loopWait = Nanoseconds.zero
    let cpuQuota: UInt64? = nil

    init(_ process: SimulatedProcess) { self.process = process }

    func start() {
        meter.recordWakeUp(at: .monotonic)
        process.schedule(after: VitalsMeter.sleepTime) { [weak self] in self?.start() }
    }

    func take() -> NodeVitals { meter.sample(cpuTime: .zero, now: .monotonic) }
    func close() {}
}
