// The backup agent, constructed without a node.

import KVBase
import NodeCore
import ObjectStore
import Testing

@testable import NodeRuntime

@Suite struct BackupAgentTests {
    @Test func withoutADestinationItDiscardsTheSpoolOfAnEarlierProcess() throws {
        let parts = try PartFixture()
        let spool = DirectoryStore(path: "\(parts.disk.path)/data-backup")
        try spool.put("changes", [1]) { _ in }
        let agent = BackupAgent(
            parts.context, replicas: parts.replicas, disks: [parts.disk], changes: EngineChanges(),
            memoryBytes: 1 << 30)
        #expect(try spool.list() == ["changes"])
        agent.open()
        agent.copyPages()
        parts.run { ((try? spool.list()) ?? []).isEmpty }
        #expect(agent.capture == nil && agent.pages == nil && parts.disk.checkpointGate == nil)
    }
}
