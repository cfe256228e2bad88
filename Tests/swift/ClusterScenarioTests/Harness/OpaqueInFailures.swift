// A failed expectation describes everything that its operands refer to. For a whole cluster, that takes many minutes.

import ClusterSimulator
import SimulatedHosts

public protocol OpaqueInFailures: CustomReflectable {}

extension OpaqueInFailures {
    public var customMirror: Mirror { Mirror(self, children: []) }
}

extension SimulatedCluster: OpaqueInFailures {}
extension SimulatedProcess: OpaqueInFailures {}
extension DaemonHost: OpaqueInFailures {}
extension TestCluster: OpaqueInFailures {}
extension ClientLoops: OpaqueInFailures {}
extension ScriptedController: OpaqueInFailures {}
