// The frames in which a node sends the responses and costs of one turn.

import EventLoop
import KVBase
import NodeCore
import RPC
import ShardCore
import Testing
import WireProtocol

@testable import NodeRuntime

@Suite struct RouterSessionTests {
    private final class End: RPCConnectionDelegate {
        var didOpen: (RPCConnection) -> Void = { _ in }
        var frames: [(kind: FrameKind, body: Bytes)] = []

        func connectionDidOpen(_ connection: RPCConnection) { didOpen(connection) }
        func connection(
            _ connection: RPCConnection, didReceive kind: FrameKind, body: UnsafeRawBufferPointer
        ) throws(DatabaseError) { frames.append((kind, Bytes(body))) }
        func connectionDidClose(_ connection: RPCConnection, reason: DatabaseError?) {}
    }

    /// Returns the frames that a router receives for what `turn` adds to its session.
    private func frames(of turn: @escaping (RouterSession) -> Void) throws -> [(
        kind: FrameKind, body: Bytes
    )] {
        let (parts, node, router) = (try PartFixture(), End(), End())
        let transport = RPCTransport(loop: parts.context.loop)
        node.didOpen = { connection in
            let session = RouterSession(connection: connection, slot: 0, generation: 1)
            turn(session)
            session.flush()
            connection.send(.finished) { _ in }
        }
        let server = try RPCServer(
            transport: transport, address: SocketAddress(host: "127.0.0.1", port: 0),
            hello: { Hello(role: .node, cluster: 0, name: "node") }, accept: { _ in node })
        let client = RPCClient(
            transport: transport, address: server.localAddress,
            hello: { Hello(role: .router, cluster: 0, name: "router") }, delegate: router)
        parts.run { router.frames.last?.kind == .finished }
        client.close()
        server.close()
        return router.frames.dropLast()
    }

    private func costs(in body: Bytes) throws -> [RequestCost] {
        try body.withUnsafeBytes {
            var (reader, costs) = (ByteReader($0), [RequestCost]())
            while !reader.isAtEnd { costs.append(try RequestCost(from: &reader)) }
            return costs
        }
    }

    private func waiter(_ token: UInt32) -> Waiter {
        Waiter(slot: 0, generation: 1, token: UInt64(token))
    }

    @Test func aConnectionIsNotReadWhileItsUnreadFramesDoNotFit() throws {
        let (parts, node, router) = (try PartFixture(), End(), End())
        let (loop, memory) = (parts.context.loop, NodeMemory(claimBytesMax: 1 << 20))
        let transport = RPCTransport(loop: loop)
        var (isDrained, wasPaused) = (false, false)
        node.didOpen = { connection in
            let session = RouterSession(connection: connection, slot: 0, generation: 1)
            Bytes(repeating: 0, count: 6 << 20).withUnsafeBytes {
                session.unread.append($0, (isRaftGroup: true, received: 0))
            }
            session.limitUnread(within: memory)
            loop.schedule(after: .milliseconds(300)) {
                wasPaused = node.frames.isEmpty && memory.claimedBytes >= 2 << 20
                (session.unread, isDrained) = (UnreadFrames(), true)
                session.limitUnread(within: memory)
            }
        }
        // The delay keeps the frame out of the read that ends the handshake.
        router.didOpen = { connection in
            loop.schedule(after: .milliseconds(50)) {
                connection.send(.requests) { $0.write(UInt32(1)) }
            }
        }
        let server = try RPCServer(
            transport: transport, address: SocketAddress(host: "127.0.0.1", port: 0),
            hello: { Hello(role: .node, cluster: 0, name: "node") }, accept: { _ in node })
        let client = RPCClient(
            transport: transport, address: server.localAddress,
            hello: { Hello(role: .router, cluster: 0, name: "router") }, delegate: router)
        parts.run { isDrained && !node.frames.isEmpty }
        client.close()
        server.close()
        #expect(wasPaused && memory.claimedBytes == 0)
    }

    @Test func noRequestIsExecutedWhileThePostponedOnesDoNotFit() throws {
        let (data, memory) = (try StoreFixture(), NodeMemory(claimBytesMax: 1 << 20))
        let put = data.bytes(.put, "a", Bytes(repeating: 0, count: 1 << 20))
        var isBacklogged: [Bool] = []
        _ = try frames { session in
            for count in [4, 6, 0] {
                while session.postponed.count < count { session.postponed.prepend(put, .noOne) }
                while session.postponed.count > count { session.postponed.removeFirst() }
                session.limitPostponed(within: memory)
                isBacklogged.append(session.isBacklogged)
            }
        }
        #expect(isBacklogged == [false, true, false] && memory.claimedBytes == 0)
    }

    @Test func requestsThatDoNotFitLeaveTheMemoryOfPrograms() {
        let memory = NodeMemory(claimBytesMax: 1 << 20)
        func spareBytes() -> Int { memory.withWorkers { $0.bytesMax - $0.keptBytesMin } }
        let before = spareBytes()
        do {
            let claim = NodeMemory.Claim(on: memory)
            let fits = [512 << 10, 3 << 20, 2 << 20].map { claim.overdraw(to: $0) }
            #expect(fits == [true, false, false])
            #expect(spareBytes() == before - (512 << 10))
            #expect(memory.claimedBytes == claim.byteCount)
        }
        #expect(spareBytes() == before)
    }

    @Test func lowPriorityFramesLeaveMostOfTheSharedLimitToReplication() {
        let (busy, idle, limit) = (5 << 20, 100 << 10, 32 << 20)
        #expect(PeerLink.hasSpace(behind: busy, of: [busy, idle], within: limit))
        #expect(!PeerLink.hasSpace(behind: busy, of: [busy, busy, idle], within: limit))
        #expect(PeerLink.hasSpace(behind: idle, of: [busy, busy, idle], within: limit))
    }

    @Test func slowPeersShareOneLimitAndCutOffNoOther() {
        let (slow, healthy) = (20 << 20, 100 << 10)
        #expect(PeerLink.admits(behind: slow, of: [slow, slow, healthy], within: 50 << 20))
        let all = [slow, slow, slow, healthy]
        #expect(!PeerLink.admits(behind: slow, of: all, within: 50 << 20))
        #expect(PeerLink.admits(behind: healthy, of: all, within: 50 << 20))
    }

    /// A router reuses a token once it has the response, so a later cost would be charged to another request.
    @Test func theCostsOfATurnPrecedeItsResponsesInOneFrame() throws {
        let frames = try frames { session in
            for token in 1...3 as ClosedRange<UInt32> {
                session.report(.microseconds(UInt64(token)), isExecution: true, for: waiter(token))
                session.respond { $0.write(token) }
            }
            session.flush()
            session.respond { $0.write(UInt32(4)) }
        }
        try #require(frames.map(\.kind) == [.requestCosts, .responses, .responses])
        let expected = (1...3 as ClosedRange<UInt32>).map {
            RequestCost(token: $0, time: .microseconds(UInt64($0)), isExecution: true)
        }
        #expect(try costs(in: frames[0].body) == expected && frames[1].body.count == 12)
    }

    @Test func aLongTimeTakesSeveralEntriesAndAKeepAliveOne() throws {
        let frames = try frames { session in
            session.report(.seconds(5), for: waiter(1))
            session.keepAlive(waiter(2))
        }
        try #require(frames.map(\.kind) == [.requestCosts])
        let costs = try costs(in: frames[0].body)
        #expect(
            costs.map(\.token) == [1, 1, 1, 2]
                && costs.map(\.isKeepAlive) == [false, false, false, true])
        #expect(costs.reduce(Nanoseconds.zero) { $0 + $1.time } == .seconds(5))
    }
}
