// Runs a metadata migration one step at a time, on real data directories and a real etcd.

import ControllerCore
import Cryptography
import EtcdMetadata
import KVBase
import MetadataStore
import TestKit
import Testing

@testable import MetadataCore

/// Three controllers without an event loop. One `MetadataImage` stands for the embedded Raft group.
final class MigratingCluster {
    typealias Step = (name: String, run: () throws -> MetadataMigration.Event?)

    static let names = ["c1", "c2", "c3"]
    private static let cluster: UInt64 = 0xC1

    private(set) var pending: [Step] = []
    /// The last revision of the old backend that the backup holds. It lags until it is polled.
    private(set) var backedUp = Revision.none
    private var migration: MetadataMigration?
    private var attempts: UInt64 = 0
    private var group: MetadataImage?
    private var etcd: WaitingEtcdStore?
    private let source: MetadataBackendKind
    private let directories = names.map { _ in TemporaryDirectory() }
    private let settings = EtcdSettings(
        endpoints: [EtcdServer.shared.endpoint], prefix: EtcdServer.shared.newPrefix())
    private let transfer: EtcdTransfer

    init(on source: MetadataBackendKind) throws {
        self.source = source
        transfer = try EtcdTransfer(settings)
        var state = RevisionedState()
        state.apply(.changes([.put("test/before", "")]), now: .origin)
        switch source {
        case .etcd:
            try transfer.stage(state, id: .max, cluster: Self.cluster)
            try transfer.complete(id: .max)
        case .embedded:
            state.apply(.leaseGranted(LeaseID(1), ttl: .seconds(3)), now: .origin)
            group = MetadataImage(founder: "c1", address: "c1:1", state: state)
        }
    }

    deinit { etcd?.close() }

    // MARK: The backends

    private func openEtcd() throws -> WaitingEtcdStore {
        let store = try etcd ?? WaitingEtcdStore(settings)
        etcd = store
        return store
    }

    /// Those that accept writes.
    func openBackends() throws -> [MetadataBackendKind] {
        var open: [MetadataBackendKind] =
            group?.state.hasLeft(.embedded) == false ? [.embedded] : []
        if case .metadata = try transfer.inspect() { open.append(.etcd) }
        return open
    }

    func state(in backend: MetadataBackendKind) throws -> RevisionedState {
        guard backend == .etcd else { return try #require(group).state }
        let store = try openEtcd()
        return store.inner.state
    }

    func commit(_ transaction: MetadataTransaction, to backend: MetadataBackendKind) throws {
        guard backend == .etcd else { return try apply(.transaction(transaction)) }
        let store = try openEtcd()
        var result: Result<Revision, MetadataError>?
        store.commit(transaction) { result = $0 }
        store.flush()
        _ = try #require(result).get()
    }

    private func apply(_ command: MetadataCommand) throws {
        let result = group?.apply(command, now: .origin).0
        _ = try #require(result).get()
    }

    // MARK: The migration

    func startMigration(to target: MetadataBackendKind, on name: String) {
        attempts += 1
        let all = Self.names.map { MetadataMigration.Participant(name: $0, address: "\($0):1") }
        migration = MetadataMigration(
            id: attempts,
            target: .init(target, endpoints: settings.endpoints, prefix: settings.prefix),
            cluster: Self.cluster, own: all[index(name)], caller: "alice"
        ) { (state, move) throws(DatabaseError) in
            try MigrationMarker.transaction(
                state.get, move: move.encode(),
                request: .init(number: 0, caller: "alice", address: "", verb: "metadata.migrate"),
                said: "moved", at: move.at, hash: SHA256.digest)
        }
        deliver(.check(peers: all.filter { $0.name != name }, backupProblem: nil))
    }

    /// Returns the name of the step.
    @discardableResult
    func runStep() throws -> String {
        let step = pending.removeFirst()
        if let event = try step.run() { deliver(event) }
        #expect(try openBackends().count <= 1, "after \(step.name)")
        return step.name
    }

    /// Kills the controller that migrates, and returns the step that it was about to take.
    func crash() -> Step? {
        migration = nil
        return exchange(&pending, with: []).first
    }

    private func deliver(_ event: MetadataMigration.Event) {
        let effects = migration?.step(event, now: .origin) ?? []
        pending += effects.flatMap(steps)
    }

    private func step(
        _ name: String, _ run: @escaping () throws -> MetadataMigration.Event?
    ) -> [Step] {
        [(name, run)]
    }

    private func step(
        _ name: String, then event: MetadataMigration.Event?, _ run: @escaping () throws -> Void
    ) -> [Step] {
        step(name) {
            try run()
            return event
        }
    }

    private func steps(of effect: MetadataMigration.Effect) -> [Step] {
        switch effect {
        case .checkTarget(let member):
            step("check", then: .checked(member, .success(member.name))) { [self] in
                if source == .embedded {
                    try transfer.check(cluster: Self.cluster, name: member.name)
                }
            }
        case .reportCheck(let result):
            step("report", then: .begin(isActive: true, leadership: 1)) { try result.get() }
        case .freeze: step("freeze") { nil }
        case .read(let leases):
            step(leases.isEmpty ? "read" : "revoke") { [self] in
                for lease in leases { try apply(.endLease(lease)) }
                return .read(try state(in: source), wallClock: 1_000_000)
            }
        case .copyToEtcd(let state, let move):
            // An interrupted copy leaves the staged head above the wrong set of records.
            step("copy partly", then: nil) { [self] in
                var partial = RevisionedState()
                partial.apply(.changes([.put("test/leftover", "")]), now: .origin)
                try transfer.stage(partial, id: move.id, cluster: move.cluster)
            }
                + step("copy", then: .copiedToEtcd) { [self] in
                    try transfer.stage(state, id: move.id, cluster: move.cluster)
                }
        case .digest(let state, _): step("digest") { .digested(Self.digest(state)) }
        case .prepare(let member, let move, let marker):
            step("prepare") { [self] in
                let mirror = try follower(member.name, state(in: .etcd))
                var state = try #require(try mirror.stateToStage(for: move, waited: .zero))
                state.apply(.changes(marker), now: .origin)
                let copy = try files(member.name).prepare(move, name: member.name, state: state)
                return .prepared(member, .success((copy.records.count, Self.digest(copy))))
            }
        case .pollBackup(let revision, let delay):
            step("backup") { [self] in
                if delay > .zero { backedUp = try state(in: source).revision }
                return .backupPolled(obstacle: backedUp.next() < revision ? "behind" : nil)
            }
        case .commitToEmbedded(let transaction, _):
            step("commit", then: .committed) { [self] in try commit(transaction, to: .embedded) }
        case .commitToEtcd(let records, let move):
            step("commit", then: .committed) { [self] in
                try transfer.close(with: records, move: move, election: 0)
            }
        case .follow(let move): migration.map { steps(toFollow: move, on: $0.own.name) } ?? []
        case .abort(let error): step("abort") { throw error }
        }
    }

    private static func digest(_ state: RevisionedState) -> String {
        var writer = ByteWriter()
        state.encode(into: &writer)
        return HexText.encode(writer.take())
    }

    // MARK: Following the marker

    /// Lets a controller act on its data directory and the old backend. Returns the backend that it then uses.
    func recover(_ name: String) throws -> MetadataBackendKind {
        var found = try files(name).move() ?? follower(name, group?.state).committedMove()
        if found == nil, source == .etcd, case .moved(let move) = try transfer.inspect() {
            found = move
        }
        for step in found.map({ steps(toFollow: $0, on: name) }) ?? [] { _ = try step.run() }
        return switch try place(name) {
        case .configured: source
        case .etcd: .etcd
        case .embedded: .embedded
        }
    }

    private func steps(toFollow move: MetadataMove, on name: String) -> [Step] {
        let files = files(name)
        let record = step("record", then: nil) { [self] in
            guard try files.move() == nil else { return }
            try follower(name, nil).validate(move)
            try files.record(move)
        }
        let settle = step("settle", then: nil) { [self] in try files.settle(place(name)) }
        let activate = step("activate", then: nil) { [self] in
            guard move.to == .embedded else { return try transfer.complete(id: move.id) }
            let replica = try MetadataRaftFiles(directory: files.quorum)
            let opened = try replica.open(#require(try replica.identity()), now: .origin)
            opened.log.close()
            #expect(try opened.image.state.move() == move)
            group = group ?? opened.image
        }
        return record + settle + activate
    }

    private func index(_ name: String) -> Int { Self.names.firstIndex(of: name)! }

    private func files(_ name: String) -> MoveFiles {
        MoveFiles(data: directories[index(name)].path)
    }

    private func place(_ name: String) throws -> MetadataStartAction {
        try files(name).startAction(configured: source, prefix: settings.prefix, name: name)
    }

    private func follower(_ name: String, _ state: RevisionedState?) throws -> MigrationFollower {
        MigrationFollower(
            backend: source, cluster: Self.cluster, state: state, lastMove: try files(name).move())
    }
}
