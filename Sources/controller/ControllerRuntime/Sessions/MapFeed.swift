import ControllerCore
import EventLoop
import KVBase
import RPC
import ShardCore
import WireProtocol

/// Sends the cluster map to nodes and routers: first a whole map, then every update.
///
/// A whole map is encoded off the event loop, once for all sessions that wait for it. With a million shards, encoding
/// takes most of a second, all daemons ask a new active controller at the same time, and a leader that is silent for so
/// long is deposed.
final class MapFeed {
    private struct EncodedMap: Sendable {
        var revision: Revision
        /// The encoded map, which all connections share.
        var frames: [Bytes]
    }

    /// An encoded map that is unused for this long is dropped.
    private static let cacheLifetime = Nanoseconds.seconds(30)
    /// The most unsent bytes of map updates for one subscriber. Beyond that it is disconnected, and asks for the map
    /// again when it reconnects.
    private static let followerBytesMax = 64 << 20

    private let core: CoreDriver
    private let sessions: SessionTable
    private let didCatchUp: (ControllerSession) -> Void
    private let jobs: BackgroundJobs
    private var encoded: [MapScope: EncodedMap] = [:]
    private var encoding: Set<MapScope> = []
    private var usedAt = Instant.origin

    init(
        core: CoreDriver, sessions: SessionTable, didCatchUp: @escaping (ControllerSession) -> Void
    ) {
        self.core = core
        self.sessions = sessions
        self.didCatchUp = didCatchUp
        jobs = BackgroundJobs(core.loop)
    }

    func close() { jobs.close() }

    func forget() { encoded = [:] }

    func forgetUnused(now: Instant) {
        if !encoded.isEmpty, now - usedAt > Self.cacheLifetime { forget() }
    }

    func watch(_ session: ControllerSession, from revision: Revision, _ scope: MapScope) {
        guard let controller = core.controller, controller.isActive else {
            return session.sendRole(of: core)
        }
        session.mapScope = scope
        if let steps = controller.mapSteps(since: revision) {
            send(steps, to: session)
        } else {
            session.followsMap = false
            session.waitsForMap = true
            sendWholeMap(scope)
        }
    }

    /// Sends the whole map of this scope to all sessions that wait for it, at once if a usable encoding is cached, and
    /// otherwise after encoding it.
    private func sendWholeMap(_ scope: MapScope) {
        let waiting = sessions.values.filter { $0.waitsForMap && $0.mapScope == scope }
        guard let controller = core.controller, controller.isActive, !waiting.isEmpty else {
            return
        }
        usedAt = core.loop.now
        guard let map = encoded[scope],
            let steps = controller.mapSteps(since: map.revision)
        else {
            return encode(scope, of: controller)
        }
        for session in waiting {
            session.waitsForMap = false
            for frame in map.frames { session.connection.sendFrames(frame) }
            send(steps, to: session)
        }
    }

    /// Starts encoding the map off the loop, unless a map of this scope is already being encoded.
    private func encode(_ scope: MapScope, of controller: Controller) {
        guard encoding.insert(scope).inserted else { return }
        jobs.run("map") { () throws(DatabaseError) -> EncodedMap in
            var frames: [Bytes] = []
            controller.wholeMap(scope) { piece in
                var writer = ByteWriter()
                Frame.append(.mapUpdate, to: &writer) { piece.encode(into: &$0) }
                frames.append(writer.take())
            }
            return EncodedMap(revision: controller.mapRevision, frames: frames)
        } _: { [unowned self] result in
            encoding.remove(scope)
            if case .success(let map) = result { encoded[scope] = map }
            sendWholeMap(scope)
        }
    }

    private func send(_ steps: [MapUpdate], to session: ControllerSession) {
        for step in steps {
            for piece in step.limited(to: session.mapScope).pieces() {
                session.connection.send(.mapUpdate) { piece.encode(into: &$0) }
            }
        }
        session.followsMap = true
        session.wholeMapBytes = session.connection.pendingBytes
        didCatchUp(session)
    }

    func publish(_ update: MapUpdate) {
        var frames: [MapScope: Bytes] = [:]
        for session in sessions.values where session.followsMap {
            if session.connection.pendingBytes > Self.followerBytesMax + session.wholeMapBytes {
                session.connection.close(
                    DatabaseError(
                        .overloaded,
                        "closing the connection: the peer is too slow to read shard map updates"))
                continue
            }
            let scope = session.mapScope
            if frames[scope] == nil { frames[scope] = Self.frames(update.limited(to: scope)) }
            session.connection.sendFrames(frames[scope] ?? [])
        }
    }

    private static func frames(_ update: MapUpdate) -> Bytes {
        var writer = ByteWriter()
        for piece in update.pieces() {
            Frame.append(.mapUpdate, to: &writer) { piece.encode(into: &$0) }
        }
        return writer.take()
    }
}
