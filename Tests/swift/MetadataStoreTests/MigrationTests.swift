// The decisions of a metadata migration, without any backend.

import KVBase
import MetadataCore
import Testing

private typealias Participant = MetadataMigration.Participant

private func member(_ number: Int, isReachable: Bool = true) -> Participant {
    Participant(name: "c\(number)", address: "h:\(number)", isReachable: isReachable)
}

private func state(revision: Int) -> RevisionedState {
    var state = RevisionedState()
    for key in 0..<revision { state.apply(.changes([.put("k\(key)", "")]), now: .origin) }
    return state
}

@Suite struct MigrationTests {
    private let unavailable = DatabaseError(.unavailable, "no answer")

    private func migration(to target: MetadataBackendKind) -> MetadataMigration {
        MetadataMigration(
            id: 7, target: .init(target, endpoints: [], prefix: "rk/"), cluster: 1, own: member(1),
            caller: "alice"
        ) { _, move in
            MetadataTransaction(changes: [
                .put(key: MetadataMove.key, value: move.encode(), lease: .none)
            ])
        }
    }

    /// The events of a migration in which nothing fails.
    private func script(to target: MetadataBackendKind) -> [MetadataMigration.Event] {
        let both = [member(1), member(2)]
        var events: [MetadataMigration.Event] = [.check(peers: [member(2)], backupProblem: nil)]
        events += both.map { .checked($0, .success($0.name)) }
        events += [
            .begin(isActive: true, leadership: 4), .read(state(revision: 3), wallClock: 90_000),
        ]
        events += target == .etcd ? [.copiedToEtcd] : [.digested("d")]
        if target == .embedded { events += both.map { .prepared($0, .success((4, "d"))) } }
        return events + [.backupPolled(obstacle: nil), .committed]
    }

    private func migration(to target: MetadataBackendKind, after count: Int) -> MetadataMigration {
        var migration = migration(to: target)
        for event in script(to: target).prefix(count) { _ = migration.step(event, now: .origin) }
        return migration
    }

    private func abortCode(_ effects: [MetadataMigration.Effect]) -> ErrorCode? {
        guard effects.count == 1, case .abort(let error) = effects[0] else { return nil }
        return error.code
    }

    /// Nil if the check refuses the migration.
    private func check(
        to target: MetadataBackendKind = .etcd, backupProblem: String? = nil,
        own: Result<String, DatabaseError> = .success("c1"),
        _ replies: [(Participant, Result<String, DatabaseError>)]
    ) -> MetadataMigration? {
        var migration = migration(to: target)
        _ = migration.step(
            .check(peers: replies.map(\.0), backupProblem: backupProblem), now: .origin)
        for (peer, reply) in replies {
            #expect(migration.step(.checked(peer, reply), now: .origin).isEmpty)
        }
        switch migration.step(.checked(member(1), own), now: .origin).first {
        case .reportCheck(.success): return migration
        case .reportCheck(.failure(let error)): #expect(error.code == .refused)
        default: Issue.record("the check did not end")
        }
        return nil
    }

    @Test func onlyAControllerThatIsKnownToBeDownMayMissTheCheck() {
        let down = member(2, isReachable: false)
        let passed = check([
            (member(4), .success("c4")), (down, .failure(unavailable)), (member(3), .success("c3")),
        ])
        #expect(passed?.participants.map(\.name) == ["c1", "c3", "c4"] && passed?.absent == ["c2"])
        #expect(check([(member(2), .failure(unavailable))]) == nil)
        #expect(check([(down, .failure(DatabaseError(.refused, "read-only")))]) == nil)
        #expect(check([(member(2), .success("c9"))]) == nil)
        #expect(check(own: .failure(unavailable), []) == nil)
    }

    @Test func aFailingBackupRefusesTheMigration() {
        #expect(check([]) != nil && check(backupProblem: "disk full", []) == nil)
    }

    @Test func onlyTheEmbeddedBackendLimitsTheControllers() {
        let replies = (2...6).map { (member($0), Result<String, DatabaseError>.success("c\($0)")) }
        #expect(check(to: .embedded, replies) == nil)
        #expect(check(to: .embedded, replies.dropLast()) != nil && check(to: .etcd, replies) != nil)
    }

    @Test func aDeposedControllerDoesNotBegin() {
        var migration = migration(to: .etcd, after: 3)
        #expect(migration.step(.leadershipChanged(9), now: .origin).isEmpty)
        #expect(
            abortCode(migration.step(.begin(isActive: false, leadership: nil), now: .origin))
                == .notLeader)
    }

    @Test(
        arguments: [MetadataBackendKind.etcd, .embedded],
        [
            MetadataMigration.Event.leadershipChanged(5), .leadershipChanged(nil),
            .failed(DatabaseError(.unavailable, "no thread")),
        ])
    func aFaultAtAnyStepAbortsOnce(target: MetadataBackendKind, fault: MetadataMigration.Event) {
        let events = script(to: target)
        for count in 4..<events.count {
            var migration = migration(to: target, after: count)
            #expect(migration.step(.leadershipChanged(4), now: .origin).isEmpty)
            #expect(abortCode(migration.step(fault, now: .origin)) == .unavailable)
            for late in events[count...] + [fault] {
                #expect(migration.step(late, now: .origin).isEmpty)
            }
        }
    }

    @Test func everyStagedReplicaMustMatch() {
        var (differing, missing) = (
            migration(to: .embedded, after: 7), migration(to: .embedded, after: 7)
        )
        #expect(differing.records == 4 && differing.recordsPrepared == 2)
        #expect(
            abortCode(differing.step(.prepared(member(2), .success((4, "x"))), now: .origin))
                == .storageFailed)
        #expect(
            abortCode(missing.step(.prepared(member(2), .failure(unavailable)), now: .origin))
                == .refused)
    }

    @Test(arguments: [MetadataBackendKind.etcd, .embedded])
    func theBackupIsAwaitedForFiveSeconds(target: MetadataBackendKind) {
        var migration = migration(to: target, after: script(to: target).count - 2)
        let codes = [60_000, 64_999, 65_000].map { (millis: UInt64) in
            abortCode(
                migration.step(
                    .backupPolled(obstacle: "behind"), now: .origin + .milliseconds(millis)))
        }
        #expect(codes == [nil, nil, .refused] && migration.phase == .copy)
    }

    @Test func theNewGroupGetsReplicaIDsFromTheClock() {
        var migration = migration(to: .embedded, after: 9)
        guard case .follow(let move) = migration.step(.committed, now: .origin).first else {
            Issue.record("the migration did not finish")
            return
        }
        #expect(move.members.map(\.replica.rawValue) == [90, 91] && move.revision == Revision(4))
    }
}

@Suite struct MigrationFollowerTests {
    private func move(to: MetadataBackendKind, revision: UInt64, cluster: UInt64 = 1)
        -> MetadataMove
    {
        MetadataMove(
            id: 7, to: to, revision: Revision(revision), cluster: cluster, at: 0, caller: "",
            endpoints: [], prefix: "", members: [])
    }

    private func follower(on backend: MetadataBackendKind) -> MigrationFollower {
        MigrationFollower(
            backend: backend, cluster: 1, state: state(revision: 5),
            lastMove: move(to: backend, revision: 3))
    }

    @Test func aReplicaIsStagedOnlyFromTheFrozenRevision() throws {
        func stage(_ revision: UInt64, cluster: UInt64 = 1, waited: UInt64 = 0) throws -> Revision?
        {
            try follower(on: .etcd).stateToStage(
                for: move(to: .embedded, revision: revision, cluster: cluster),
                waited: .seconds(waited))?.revision
        }
        #expect(try stage(6) == Revision(5))
        #expect(try stage(7, waited: 9) == nil)
        #expect(throws: DatabaseError.self) { try stage(7, waited: 10) }
        #expect(throws: DatabaseError.self) { try stage(5) }
        #expect(throws: DatabaseError.self) { try stage(6, cluster: 2) }
    }

    @Test func outdatedAndForeignMarkersAreNotFollowed() throws {
        let follower = follower(on: .embedded)
        #expect(follower.hasMissed(move(to: .etcd, revision: 6)))
        #expect(!follower.hasMissed(move(to: .etcd, revision: 5)))
        #expect(!follower.hasMissed(move(to: .etcd, revision: 6, cluster: 2)))
        try follower.validate(move(to: .etcd, revision: 4))
        for stale in [move(to: .etcd, revision: 3), move(to: .embedded, revision: 9)] {
            #expect(throws: DatabaseError.self) { try follower.validate(stale) }
        }
    }

    @Test(arguments: [(false, 300), (true, 2_000)] as [(Bool, UInt64)])
    func theLeaderWaitsForItsFollowers(isLagging: Bool, millis: UInt64) {
        let verdicts = [millis - 1, millis].map {
            MigrationFollower.mayLeaderRestart(
                waited: .milliseconds($0), hasLaggingFollower: isLagging)
        }
        #expect(verdicts == [false, true])
    }
}
