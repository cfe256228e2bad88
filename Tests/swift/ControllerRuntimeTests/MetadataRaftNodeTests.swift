// A controller's replica of the metadata group on its disk.

import EventLoop
import Glibc
import KVBase
import MetadataCore
import MetadataStore
import Metrics
import RPC
import ReplicationCore
import SystemdSupport
import TestKit
import Testing
import WireProtocol

@testable import ControllerRuntime

@Suite struct MetadataRaftNodeTests {
    @Test func aSnapshotThatFindsNoRoomIsNotTakenAgainAtOnce() throws {
        let directory = TemporaryDirectory()
        let loop = try EventLoop()
        let log = Log(program: "test", descriptor: open("/dev/null", O_WRONLY))
        let registry = MetricsRegistry()
        let node = try MetadataRaftNode(
            settings: MetadataRaftNode.Settings(
                name: "c1", address: "127.0.0.1:1", peers: [],
                directory: directory.path + "/quorum"), loop: loop,
            transport: RPCTransport(loop: loop), log: log.component("controller"),
            metrics: MetadataRaftMetrics(registry), controllerMetrics: ControllerMetrics(registry),
            hello: { Hello(role: .controller, cluster: 0, name: "c1") })
        defer { node.close() }
        try node.start()
        // Where it is written there is never room.
        #expect(symlink("/dev/full", directory.path + "/quorum/snapshot.new") == 0)
        let image = MetadataRaftFiles.encode(
            MetadataImage(position: LogPosition(index: LogIndex(100), term: Term(1))))
        let leader = ReplicaID(2)
        try node.receive(
            MetadataChunk(
                sender: leader, snapshot: 7, total: UInt64(image.count), offset: 0, bytes: image),
            from: leader)
        // Behind the attempt.
        node.jobs.run("last") { () throws(DatabaseError) in
            true
        } _: { _ in
            loop.stop()
        }
        loop.stopInTime()
        withExtendedLifetime(directory) { loop.run() }
        #expect(node.store?.failure == nil, "it goes on")
        #expect(node.isInstalling, "the leader would send all of it again")
    }
}
