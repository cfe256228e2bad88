// Single replicas against hand-made events: hostile messages, bounds, restarts.

import KVBase
import ReplicationCore
import Testing

private func member(_ id: UInt32) -> Member { Member(replica: ReplicaID(id), node: NodeID(id)) }

private func entries(_ range: ClosedRange<UInt64>, term: UInt64) -> [LogEntry] {
    range.map {
        LogEntry(term: Term(term), index: LogIndex($0), kind: .command, payload: [UInt8($0)])
    }
}

private let start = Instant(nanoseconds: 1_000_000_000)

/// A replica whose disk answers at once.
private struct Driven {
    var replica: Replica
    var effects = Effects()
    var now = start

    init(id: UInt32 = 1, voters: [UInt32] = [1, 2, 3], tuning: Tuning = Tuning(), term: UInt64 = 0)
    {
        let restored = RestoredState(
            hardState: HardState(term: Term(term)), applied: LogPosition(),
            membership: Membership(voters: voters.map(member)), entries: [],
            compacted: LogPosition())
        replica = Replica(
            group: GroupID(1), id: ReplicaID(id), tuning: tuning, restored: restored, seed: 1,
            now: start)
    }

    mutating func step(_ event: Event) {
        effects.removeAll()
        replica.step(event, now: now, into: &effects)
        var answered = 0
        var delivered = 0
        while answered < effects.persists.count || delivered < effects.committed.count {
            while answered < effects.persists.count {
                let ticket = effects.persists[answered].ticket
                answered += 1
                replica.step(.persisted(ticket), now: now, into: &effects)
            }
            delivered = effects.committed.count
            if let last = effects.committed.last {
                replica.step(.applied(last.index), now: now, into: &effects)
            }
        }
    }

    mutating func receive(_ message: Message, from: UInt32 = 2) {
        step(.message(from: ReplicaID(from), message))
    }

    /// What its last answer to a heartbeat says of its clock.
    var stamp: UInt64? {
        for (_, message) in effects.messages {
            if case .heartbeatResponse(_, _, _, _, _, let stamp) = message { return stamp }
        }
        return nil
    }

    /// Those that its heartbeats return.
    var returnedStamps: [UInt64?] {
        effects.messages.compactMap { _, message in
            guard case .heartbeat(_, _, _, _, let heard, _) = message else { return nil }
            return .some(heard)
        }
    }

    /// Sends the heartbeats that are due next, and has one follower answer so much later. Whether they were brief.
    mutating func beat(answeredAfter delay: Nanoseconds) -> Bool {
        now = max(now, replica.deadline)
        step(.tick)
        guard case .heartbeat(let term, _, let sentAt, _, _, let isBrief) = effects.messages[0].1
        else { preconditionFailure("a leader's tick sends heartbeats") }
        now = now + delay
        receive(
            .heartbeatResponse(
                term: term, accepted: true, sentAt: sentAt, round: 0, match: LogIndex(1)))
        return isBrief
    }

    /// Leads in term 2, with two entries of term 1.
    mutating func leadWithOlderEntries() {
        receive(
            .append(
                term: Term(1), previous: LogPosition(), entries: entries(1...2, term: 1),
                commit: .none))
        step(.nominate(Term(2)))
        receive(
            .voteResponse(term: Term(2), isPreVote: false, granted: true, retryAfter: .zero),
            from: 3)
    }

    mutating func lead() {
        step(.nominate(replica.term.next()))
        for voter in replica.membership.voters where voter.replica != replica.id {
            receive(
                .voteResponse(
                    term: replica.term, isPreVote: false, granted: true, retryAfter: .zero),
                from: voter.replica.rawValue)
        }
        let match = replica.lastPosition.index
        for voter in replica.membership.voters where voter.replica != replica.id {
            receive(
                .appendResponse(
                    term: replica.term, accepted: true, match: match, hint: LogPosition()),
                from: voter.replica.rawValue)
        }
    }
}

struct ReplicaTests {
    @Test func aGroupOfOneLeadsByItself() {
        var one = Driven(voters: [1])
        one.step(.nominate(Term(1)))
        #expect(one.replica.role == .leader)
        #expect(one.replica.holdsLease(at: one.now))
        one.step(.propose([[1], [2]]))
        #expect(one.replica.commit == LogIndex(3))
        one.step(.read(token: 7))
        #expect(one.effects.readsReady.map(\.token) == [7])
    }

    @Test(arguments: [false, true])
    func aTransferWaitsForWritesThatNeedEveryVoter(isAnswered: Bool) {
        var leader = Driven()
        func handsOver() -> Bool {
            leader.effects.messages.contains { if case .timeoutNow = $0.1 { true } else { false } }
        }
        let accepted = Message.appendResponse(
            term: Term(1), accepted: true, match: LogIndex(2), hint: LogPosition())
        leader.lead()
        leader.step(.propose([[1]]))
        leader.receive(accepted)
        leader.replica.awaitAllVoters(through: LogIndex(2))
        leader.step(.transferLeadership(to: ReplicaID(2)))
        #expect(!handsOver())
        if isAnswered {
            leader.receive(accepted, from: 3)
        } else {
            leader.now = leader.now + Tuning().transferDrainTimeout
            leader.step(.tick)
        }
        #expect(handsOver())
        leader.step(.stepDown)
        #expect(leader.replica.lastStoredByAll == LogIndex(isAnswered ? 2 : 1))
    }

    @Test func bytesOnTheirWayToAFollowerAreBounded() {
        var leader = Driven(voters: [1, 2])
        func sent() -> Int {
            leader.effects.messages.reduce(0) { sum, sent in
                guard case .append(_, _, let entries, _) = sent.1 else { return sum }
                return sum + entries.count
            }
        }
        leader.lead()
        leader.step(.propose([Bytes](repeating: Bytes(repeating: 0, count: 1 << 20), count: 20)))
        #expect(sent() == 8)
        leader.receive(
            .appendResponse(term: Term(1), accepted: true, match: LogIndex(4), hint: LogPosition()))
        #expect(sent() == 3)
    }

    @Test func whatIsLeftOfAGroupGoesOnWhenToldTo() {
        var left = Driven()
        left.receive(
            .append(
                term: Term(1), previous: LogPosition(), entries: entries(1...4, term: 1),
                commit: LogIndex(2)))
        left.receive(
            .heartbeat(term: Term(1), commit: LogIndex(2), sentAt: left.now, round: 1))
        left.step(.reform([member(1)], Term(50)))
        #expect(left.replica.role == .follower, "it hears its leader")
        left.now = left.now + .seconds(1)
        left.step(.reform([member(2)], Term(50)))
        #expect(left.replica.role == .follower, "it is not among them")
        left.step(.reform([member(1)], Term(50)))
        #expect(left.replica.role == .leader)
        #expect(left.replica.term == Term(51))
        #expect(left.replica.membership == Membership(voters: [member(1)]))
        // All that it had, the membership, and the first entry of its term.
        #expect(left.replica.commit == LogIndex(6))
        left.step(.propose([[9]]))
        #expect(left.replica.commit == LogIndex(7))
        left.step(.reform([member(1)], Term(90)))
        #expect(left.replica.term == Term(51), "it leads already")
        // One of the lost comes back with what it had: it convinces nobody.
        left.receive(
            .append(
                term: Term(3), previous: LogPosition(), entries: entries(1...9, term: 3),
                commit: LogIndex(9)))
        #expect(left.replica.role == .leader && left.replica.lastPosition.index == LogIndex(7))
    }

    @Test(arguments: [3, 60] as [UInt64])
    func anExcludedMajorityNeitherLearnsTheTermNorDeposesTheSurvivor(term: UInt64) {
        var left = Driven(upTo: 2)
        left.now = left.now + .seconds(1)
        left.step(.reform([member(1)], Term(50)))
        let requests: [Message] = [
            .heartbeat(term: Term(term), commit: LogIndex(9), sentAt: left.now, round: 1),
            .voteRequest(
                term: Term(term), lastPosition: position(9, term), isPreVote: true,
                leaseReleased: false),
            .append(
                term: Term(term), previous: position(2, 1), entries: entries(3...9, term: term),
                commit: LogIndex(9)),
        ]
        for request in requests {
            left.receive(request)
            #expect(left.effects.messages.isEmpty && !left.effects.hasDiverged)
            #expect(left.replica.role == .leader && left.replica.term == Term(51))
        }
    }

    @Test func twoThatAreLeftElectOneOfThem() {
        var left = Driven(voters: [1, 2, 3, 4, 5])
        left.receive(
            .append(
                term: Term(1), previous: LogPosition(), entries: entries(1...4, term: 1),
                commit: LogIndex(2)), from: 5)
        left.now = left.now + .seconds(1)
        left.step(.reform([member(1), member(2)], Term(50)))
        #expect(left.replica.role == .candidate)
        let asked = left.effects.messages.filter { item in
            if case .voteRequest = item.message { return true }
            return false
        }
        #expect(asked.map(\.to) == [ReplicaID(2)])
        left.receive(
            .voteResponse(term: Term(51), isPreVote: false, granted: true, retryAfter: .zero))
        #expect(left.replica.role == .leader)
    }

    @Test func aBatchTakesConsecutiveIndexesAndOneMessagePerFollower() {
        var leader = Driven()
        leader.lead()
        leader.step(.propose([[1], [2], [3]]))
        #expect(leader.effects.proposed?.first == LogIndex(2))
        #expect(leader.effects.proposed?.count == 3)
        let appends = leader.effects.messages.filter { item in
            if case .append(_, _, let entries, _) = item.message { return entries.count == 3 }
            return false
        }
        #expect(appends.map(\.to) == [ReplicaID(2), ReplicaID(3)])
    }

    @Test func proposalsStopAtTheBoundOfUncommittedBytes() {
        var tuning = Tuning()
        tuning.uncommittedBytesMax = 10
        var leader = Driven(tuning: tuning)
        leader.lead()
        leader.step(.propose([Bytes(repeating: 0, count: 10)]))
        #expect(!leader.effects.proposalsRefused)
        #expect(!leader.replica.canPropose)
        leader.step(.propose([[1]]))
        #expect(leader.effects.proposalsRefused)
        leader.receive(
            .appendResponse(
                term: leader.replica.term, accepted: true, match: LogIndex(2), hint: LogPosition()))
        #expect(leader.replica.canPropose)
    }

    @Test func answersFromOutsideTheGroupDoNotCount() {
        var leader = Driven()
        leader.lead()
        leader.step(.propose([[1]]))
        leader.receive(
            .appendResponse(
                term: leader.replica.term, accepted: true, match: LogIndex(2), hint: LogPosition()),
            from: 9)
        #expect(leader.replica.commit == LogIndex(1))
        leader.receive(
            .appendResponse(
                term: Term(99), accepted: false, match: .none, hint: LogPosition()), from: 9)
        #expect(leader.replica.role == .leader)
    }

    /// Its log was cut behind what it had acknowledged: it is no member of a majority for that any more,
    /// and gets it again.
    @Test func aRefusalLowersWhatAFollowerCountsAsHolding() {
        var leader = Driven()
        leader.lead()
        leader.step(.propose([[1]]))
        let term = leader.replica.term
        func match() -> LogIndex? {
            leader.replica.progress.first { $0.member.replica == ReplicaID(2) }?.match
        }
        leader.receive(
            .appendResponse(term: term, accepted: true, match: LogIndex(2), hint: LogPosition()))
        #expect(match() == LogIndex(2))
        leader.receive(
            .appendResponse(
                term: term, accepted: false, match: .none,
                hint: LogPosition(index: LogIndex(1), term: term)))
        #expect(match() == LogIndex(1))
        // Asked whether it holds the one before, it gets the other again.
        leader.receive(
            .appendResponse(term: term, accepted: true, match: LogIndex(1), hint: LogPosition()))
        let isSentAgain = leader.effects.messages.contains { item in
            guard case .append(_, let previous, let entries, _) = item.message else { return false }
            return item.to == ReplicaID(2) && previous.index == LogIndex(1) && entries.count == 1
        }
        #expect(isSentAgain)
    }

    /// It lost what had replaced its last entry: the one that it has again is another one.
    @Test func aFollowerIsAskedBelowWhatItHasOfAnotherTerm() {
        var leader = Driven()
        leader.leadWithOlderEntries()
        leader.receive(
            .appendResponse(
                term: Term(2), accepted: true, match: LogIndex(3), hint: LogPosition()))
        leader.receive(
            .appendResponse(
                term: Term(2), accepted: false, match: .none,
                hint: LogPosition(index: LogIndex(3), term: Term(1))))
        let follower = leader.replica.progress.first { $0.member.replica == ReplicaID(2) }
        #expect(follower?.match == LogIndex(2))
        let isAsked = leader.effects.messages.contains { item in
            guard case .append(_, let previous, _, _) = item.message else { return false }
            return item.to == ReplicaID(2)
                && previous == LogPosition(index: LogIndex(2), term: Term(1))
        }
        #expect(isAsked)
    }

    @Test func entriesOfOlderTermsCommitOnlyWithOneOfTheOwn() {
        var leader = Driven()
        leader.leadWithOlderEntries()
        #expect(leader.replica.role == .leader)
        leader.receive(
            .appendResponse(
                term: Term(2), accepted: true, match: LogIndex(2), hint: LogPosition()), from: 3)
        #expect(leader.replica.commit == .none)
        leader.receive(
            .appendResponse(
                term: Term(2), accepted: true, match: LogIndex(3), hint: LogPosition()), from: 3)
        #expect(leader.replica.commit == LogIndex(3))
    }

    @Test func malformedAppendsChangeNothing() {
        var follower = Driven()
        let gap = entries(1...1, term: 1) + entries(3...3, term: 1)
        let future = entries(1...1, term: 5)
        let falling = entries(1...1, term: 2) + entries(2...2, term: 1)
        for batch in [gap, future, falling] {
            follower.receive(
                .append(
                    term: Term(3), previous: LogPosition(), entries: batch, commit: LogIndex(9)))
            #expect(follower.replica.lastPosition == LogPosition())
            #expect(follower.replica.commit == .none)
        }
        let membership = LogEntry(
            term: Term(3), index: LogIndex(1), kind: .membership, payload: [1, 2, 3])
        follower.receive(
            .append(
                term: Term(3), previous: LogPosition(), entries: [membership], commit: .none))
        #expect(follower.replica.lastPosition == LogPosition())
    }

    @Test func committedEntriesAreNeverReplaced() {
        var follower = Driven()
        follower.receive(
            .append(
                term: Term(1), previous: LogPosition(), entries: entries(1...3, term: 1),
                commit: LogIndex(2)))
        follower.receive(
            .append(
                term: Term(2), previous: LogPosition(), entries: entries(1...3, term: 2),
                commit: LogIndex(2)), from: 3)
        #expect(follower.replica.lastPosition == LogPosition(index: LogIndex(3), term: Term(1)))
    }

    @Test func acknowledgementsOfTheFutureAreIgnored() {
        var leader = Driven()
        leader.lead()
        leader.receive(
            .appendResponse(
                term: leader.replica.term, accepted: true, match: LogIndex(99),
                hint: LogPosition()))
        leader.receive(
            .heartbeatResponse(
                term: leader.replica.term, accepted: true, sentAt: leader.now + .seconds(9),
                round: 0, match: .none))
        #expect(leader.replica.commit == LogIndex(1))
        #expect(!leader.replica.holdsLease(at: leader.now))
    }

    @Test func theLeaseEndsBeforeTheFollowersPromise() {
        var leader = Driven()
        leader.lead()
        leader.receive(
            .heartbeatResponse(
                term: leader.replica.term, accepted: true, sentAt: start, round: 0,
                match: LogIndex(1)))
        let tuning = leader.replica.tuning
        let end = start + tuning.leaseDuration
        #expect(leader.replica.holdsLease(at: start))
        #expect(!leader.replica.holdsLease(at: end))
        let drift = Nanoseconds(tuning.leaseDuration.count * tuning.clockDriftPermille / 1_000)
        let expiry = leader.replica.leaseState.leaseExpiry(at: end)
        #expect(expiry == start + (tuning.leaseDuration - drift))
    }

    /// Those of all groups of a node then share a frame.
    @Test(arguments: [0, 1, 23, 49] as [UInt64])
    func heartbeatsAreDueAtTheSameMomentsWheneverATermBegan(millisecond: UInt64) {
        var leader = Driven()
        leader.now = start + .milliseconds(millisecond)
        leader.lead()
        #expect(leader.replica.deadline == start + .milliseconds(50))
        leader.now = start + .milliseconds(57)
        leader.step(.tick)
        #expect(leader.returnedStamps.count == 2)
        #expect(leader.replica.deadline == start + .milliseconds(100))
    }

    @Test func leasesAreBriefWhileHeartbeatsComeBackInGoodTime() {
        var leader = Driven()
        leader.lead()
        func beats(_ count: Int, _ milliseconds: UInt64) -> [Bool] {
            (0..<count).map { _ in leader.beat(answeredAfter: .milliseconds(milliseconds)) }
        }
        func left() -> Nanoseconds {
            leader.replica.leaseState.leaseExpiry(at: leader.now) - leader.now
        }
        #expect(!beats(20, 1).contains(true) && left() == .milliseconds(244))
        #expect(beats(3, 1).last == true && left() == .milliseconds(97))
        // The answer that comes late is one to a brief heartbeat.
        #expect(beats(1, 30) == [true] && left() == .milliseconds(68))
        #expect(beats(1, 1) == [false] && left() == .milliseconds(244))
        // Far from its followers it stays so.
        #expect(!beats(100, 30).contains(true) && left() == .milliseconds(215))
        #expect(beats(22, 1).last == true)
    }

    @Test(arguments: [
        (false, false, 250), (true, false, 250), (false, true, 250), (true, true, 100),
    ])
    func aPromiseIsCutOnlyToWhatTheLeaderCountsOn(isBrief: Bool, isBroken: Bool, kept: UInt64) {
        var voter = Driven()
        voter.receive(
            .heartbeat(term: Term(1), commit: .none, sentAt: start, round: 0, isBrief: isBrief))
        voter.step(.unreachable(ReplicaID(isBroken ? 2 : 3)))
        func asks(after milliseconds: UInt64) -> Term {
            voter.now = start + .milliseconds(milliseconds)
            voter.receive(
                .voteRequest(
                    term: Term(2), lastPosition: LogPosition(), isPreVote: false,
                    leaseReleased: false), from: 3)
            return voter.replica.term
        }
        #expect(asks(after: kept - 1) == Term(1))
        #expect(asks(after: kept) == Term(2))
    }

    /// The leader may still count on the answer to an earlier heartbeat, which this one has forgotten or not.
    @Test(arguments: [false, true])
    func aBriefHeartbeatCutsNoEarlierPromise(isRestarted: Bool) {
        var voter = Driven(term: isRestarted ? 1 : 0)
        if !isRestarted {
            voter.receive(.heartbeat(term: Term(1), commit: .none, sentAt: start, round: 0))
        }
        voter.receive(
            .heartbeat(term: Term(1), commit: .none, sentAt: start, round: 0, isBrief: true))
        voter.step(.unreachable(ReplicaID(2)))
        voter.step(.nominate(Term(2)))
        #expect(voter.replica.deadline == start + voter.replica.tuning.leaseDuration)
    }

    @Test func aFollowerKnowsTheAgeOfItsStateByItsOwnClock() throws {
        var follower = Driven()
        func heartbeat(_ commit: UInt64, heard: UInt64? = nil) -> Message {
            .heartbeat(
                term: Term(1), commit: LogIndex(commit), sentAt: start, round: 0, heard: heard)
        }
        func age() -> Nanoseconds? { follower.replica.leaseState.stateAge(at: follower.now) }
        follower.receive(
            .append(
                term: Term(1), previous: LogPosition(), entries: entries(1...2, term: 1),
                commit: LogIndex(2)))
        follower.receive(heartbeat(2))
        let first = try #require(follower.stamp)
        #expect(age() == nil)
        follower.now = start + .milliseconds(50)
        follower.receive(heartbeat(2, heard: first))
        // Clocks may drift apart by a fiftieth.
        let known = try #require(age())
        #expect(known > .milliseconds(50) && known < .milliseconds(52))
        // One that waited in a buffer proves nothing new.
        follower.now = start + .seconds(9)
        follower.receive(heartbeat(2, heard: first))
        #expect(try #require(age()) > .seconds(9))
        let second = try #require(follower.stamp)
        follower.now = follower.now + .milliseconds(10)
        // Nor does one that speaks of more than is applied here, until it is.
        follower.receive(heartbeat(3, heard: second))
        #expect(try #require(age()) > .seconds(9))
        follower.receive(
            .append(
                term: Term(1), previous: LogPosition(index: LogIndex(2), term: Term(1)),
                entries: entries(3...3, term: 1), commit: LogIndex(3)))
        #expect(try #require(age()) < .milliseconds(11))
        // What it never said is no moment of its clock.
        follower.now = follower.now + .seconds(1)
        follower.receive(heartbeat(3, heard: second &+ 60_000_000_000))
        follower.receive(heartbeat(3, heard: 0))
        #expect(try #require(age()) > .seconds(1))
    }

    @Test func onlyALeaderThatMayServeReadsReturnsStamps() {
        var leader = Driven()
        leader.lead()
        func respond(_ stamp: UInt64?) -> Message {
            .heartbeatResponse(
                term: leader.replica.term, accepted: true, sentAt: start, round: 0,
                match: LogIndex(1), stamp: stamp)
        }
        leader.receive(respond(7))
        leader.now = start + .milliseconds(50)
        leader.step(.tick)
        #expect(leader.returnedStamps == [7, nil], "the other follower has said nothing")
        leader.now = start + .milliseconds(300)
        leader.step(.tick)
        #expect(leader.returnedStamps == [nil, nil], "its lease is over")
        // What it knew when it sent heartbeats last it still knows.
        #expect(!leader.replica.holdsLease(at: leader.now))
        let age = leader.replica.leaseState.stateAge(at: leader.now)
        #expect(age.map { $0 > .milliseconds(250) && $0 < .milliseconds(256) } == true)
    }

    /// Its disk is full.
    @Test func aFollowerThatResponsesAndTakesNothingIsAStraggler() {
        var leader = Driven()
        leader.lead()
        leader.step(.propose([[1]]))
        func beat(matches: [UInt64]) {
            for (replica, match) in zip([2, 3] as [UInt32], matches) {
                leader.receive(
                    .heartbeatResponse(
                        term: leader.replica.term, accepted: true, sentAt: leader.now, round: 0,
                        match: LogIndex(match)), from: replica)
            }
        }
        beat(matches: [2, 1])
        #expect(leader.replica.straggler(at: leader.now) == nil)
        leader.now = leader.now + .seconds(2)
        beat(matches: [2, 1])
        #expect(leader.replica.straggler(at: leader.now) == ReplicaID(3))
        beat(matches: [2, 2])
        #expect(leader.replica.straggler(at: leader.now) == nil)
    }

    /// A small group's new replica can catch up and become a voter between two heartbeats.
    @Test func aNewVoterIsNotSilentBeforeItsFirstHeartbeat() {
        var leader = Driven(voters: [1])
        leader.lead()
        leader.now = leader.now + .seconds(10)
        leader.step(.changeMembership(.addLearner(member(2)), token: 1))
        leader.receive(
            .appendResponse(
                term: leader.replica.term, accepted: true,
                match: leader.replica.lastPosition.index, hint: LogPosition()))
        leader.step(.changeMembership(.replaceVoters([member(1), member(2)]), token: 2))
        #expect(leader.replica.membership.voters.count == 2)
        #expect(leader.replica.straggler(at: leader.now) == nil)
        leader.step(.tick)
        #expect(leader.replica.role == .leader)

        leader.now = leader.now + .seconds(2)
        #expect(leader.replica.straggler(at: leader.now) == ReplicaID(2))
        leader.step(.tick)
        #expect(leader.replica.role != .leader)
    }

    @Test func aLeaderKnowsWhatEveryVoterHas() {
        var leader = Driven()
        leader.lead()
        leader.step(.propose([[1]]))
        func accept(from replica: UInt32) {
            leader.receive(
                .appendResponse(
                    term: leader.replica.term, accepted: true, match: LogIndex(2),
                    hint: LogPosition()), from: replica)
        }
        accept(from: 2)
        #expect(leader.replica.commit == LogIndex(2) && leader.replica.storedByAll == LogIndex(1))
        accept(from: 3)
        #expect(leader.replica.storedByAll == LogIndex(2))
        #expect(leader.replica.straggler(at: leader.now) == nil)
        #expect(leader.replica.straggler(at: leader.now + .seconds(2)) == ReplicaID(2))
        leader.step(.stepDown)
        #expect(leader.replica.storedByAll == .none)
    }

    @Test func aRestartRefusesVotesUntilAnyPromiseHasRunOut() {
        var voter = Driven(term: 4)
        let request = Message.voteRequest(
            term: Term(5), lastPosition: LogPosition(), isPreVote: false, leaseReleased: false)
        voter.receive(request)
        #expect(voter.replica.term == Term(4))
        voter.now = start + voter.replica.tuning.leaseDuration
        voter.receive(request)
        #expect(voter.replica.term == Term(5))
    }

    @Test func aLogThatDoesNotReachTheAppliedPositionIsReset() {
        let applied = LogPosition(index: LogIndex(9), term: Term(3))
        let restored = RestoredState(
            hardState: HardState(term: Term(3)), applied: applied,
            membership: Membership(voters: [member(1)]), entries: entries(1...4, term: 1),
            compacted: LogPosition())
        var replica = Replica(
            group: GroupID(1), id: ReplicaID(1), tuning: Tuning(), restored: restored, seed: 1,
            now: start)
        #expect(replica.lastPosition == applied)
        var effects = Effects()
        replica.step(.tick, now: start, into: &effects)
        #expect(effects.persists.first?.snapshot == applied)
    }

    @Test func appliedStateIsNeverAheadOfTheOwnDisk() {
        var follower = Driven()
        follower.replica.step(
            .message(
                from: ReplicaID(2),
                .append(
                    term: Term(1), previous: LogPosition(), entries: entries(1...2, term: 1),
                    commit: LogIndex(2))), now: start, into: &follower.effects)
        #expect(follower.effects.committed.isEmpty)
        #expect(follower.effects.messages.isEmpty)
        let ticket = follower.effects.persists[0].ticket
        follower.replica.step(.persisted(ticket), now: start, into: &follower.effects)
        #expect(follower.effects.committed.count == 2)
        #expect(follower.effects.messages.count == 1)
    }

    @Test func readsAskOnlyTheFollowerThatConfirmedLastUntilItFallsSilent() {
        var leader = Driven()
        leader.lead()
        func asked() -> [UInt32] {
            leader.effects.messages.compactMap { to, message in
                if case .heartbeat = message { to.rawValue } else { nil }
            }
        }
        func confirm(_ round: UInt64, from follower: UInt32) -> [UInt64] {
            leader.receive(
                .heartbeatResponse(
                    term: leader.replica.term, accepted: true, sentAt: leader.now, round: round,
                    match: .none), from: follower)
            return leader.effects.readsReady.map(\.token)
        }
        leader.step(.read(token: 1))
        #expect(asked() == [2, 3] && confirm(1, from: 3) == [1] && confirm(1, from: 2).isEmpty)
        leader.step(.read(token: 2))
        #expect(asked() == [3])
        leader.now = leader.replica.deadline
        leader.step(.tick)
        #expect(asked() == [2, 3] && confirm(2, from: 2) == [2])
        leader.step(.read(token: 3))
        #expect(asked() == [2])
    }

    @Test func aRoundEndsAfterACommitHasReleasedItsReads() {
        var leader = Driven()
        leader.lead()
        leader.step(.read(token: 1))
        leader.step(.propose([[1]]))
        leader.receive(
            .appendResponse(
                term: leader.replica.term, accepted: true, match: LogIndex(2), hint: LogPosition()),
            from: 2)
        #expect(leader.effects.readsReady.map(\.token) == [1])
        leader.receive(
            .heartbeatResponse(
                term: leader.replica.term, accepted: true, sentAt: leader.now, round: 1,
                match: .none), from: 3)
        leader.step(.read(token: 2))
        let rounds: [UInt64] = leader.effects.messages.compactMap { _, message in
            if case .heartbeat(_, _, _, let round, _, _) = message { round } else { nil }
        }
        #expect(rounds == [2])
    }

    @Test func quorumReadsAreBoundedAndRefusedOnStepDown() {
        var tuning = Tuning()
        tuning.quorumReadsMax = 2
        var leader = Driven(tuning: tuning)
        leader.lead()
        for token in 1...3 { leader.step(.read(token: UInt64(token))) }
        #expect(leader.effects.readsRefused.map(\.token) == [3])
        leader.receive(
            .appendResponse(
                term: Term(9), accepted: false, match: .none, hint: LogPosition()))
        #expect(leader.effects.readsRefused.map(\.token) == [1, 2])
    }
}

private func position(_ index: UInt64, _ term: UInt64) -> LogPosition {
    LogPosition(index: LogIndex(index), term: Term(term))
}

extension Driven {
    /// Has entries 1 to `last` of term 1, and is bound to nobody.
    fileprivate init(upTo last: UInt64) {
        self.init()
        receive(
            .append(
                term: Term(1), previous: LogPosition(), entries: entries(1...last, term: 1),
                commit: .none))
        now = now + .seconds(1)
    }

    /// Nil when it does not answer.
    fileprivate mutating func wouldVote(for last: LogPosition) -> Bool? {
        receive(
            .voteRequest(term: Term(9), lastPosition: last, isPreVote: true, leaseReleased: false),
            from: 3)
        guard case .voteResponse(_, _, let granted, _) = effects.messages.first?.1 else {
            return nil
        }
        return granted
    }
}

/// Of a disk that was put back from an older copy.
@Suite struct RollbackTests {
    /// Delivers a heartbeat that echoes the replica's clock, as a leader with a lease does.
    private func prove(_ old: inout Driven, commit: UInt64) {
        old.now = old.now + .milliseconds(50)
        func heartbeat(heard: UInt64?) -> Message {
            .heartbeat(
                term: Term(1), commit: LogIndex(commit), sentAt: old.now, round: 0, heard: heard)
        }
        old.receive(heartbeat(heard: nil))
        old.receive(heartbeat(heard: old.stamp))
    }

    @Test func aRolledBackReplicaAbstainsUntilItHasCaughtUp() {
        var old = Driven(upTo: 2)
        #expect(old.wouldVote(for: position(4, 1)) == true)
        old.step(.rolledBack)
        #expect(old.wouldVote(for: position(600, 1)) == nil)
        old.step(.nominate(Term(2)))
        #expect(old.replica.role == .learner && old.replica.term == Term(1))
        prove(&old, commit: 6)
        #expect(old.replica.isRolledBack)
        old.receive(
            .append(
                term: Term(1), previous: position(2, 1), entries: entries(3...6, term: 1),
                commit: LogIndex(6)))
        old.step(.applied(LogIndex(6)))
        #expect(old.replica.role == .follower && !old.replica.isRolledBack)
    }

    @Test func aSoleVoterHasNobodyToWaitFor() {
        var alone = Driven(voters: [1])
        alone.lead()
        alone.step(.rolledBack)
        #expect(alone.replica.role == .leader)
    }

    @Test func anOperatorMayGiveUpWhatWasLost() {
        var old = Driven(upTo: 2)
        old.step(.rolledBack)
        old.now = old.now + .seconds(1)
        old.step(.reform([member(1)], Term(50)))
        #expect(old.replica.role == .leader && !old.replica.isRolledBack)
    }

    @Test(arguments: [false, true])
    func entriesThatWereCommittedAreNotReplaced(wereCommitted: Bool) {
        var whole = Driven()
        whole.receive(
            .append(
                term: Term(1), previous: LogPosition(), entries: entries(1...6, term: 1),
                commit: .none))
        if wereCommitted { whole.step(.wasCommitted(position(5, 1))) }
        whole.receive(
            .append(
                term: Term(2), previous: position(2, 1), entries: entries(3...3, term: 2),
                commit: .none))
        #expect(whole.replica.lastPosition == (wereCommitted ? position(6, 1) : position(3, 2)))
    }

    /// However long the recovery took.
    @Test func electionsWaitForTheWitnessesButNotForEver() {
        var restarted = Driven(upTo: 2)
        restarted.now = restarted.now + .seconds(60)
        restarted.step(.restarted)
        let due = restarted.now + Tuning().fallbackElectionTimeout
        restarted.step(.unreachable(ReplicaID(2)))
        #expect(restarted.replica.deadline >= due)
        #expect(restarted.wouldVote(for: position(2, 1)) == nil)
        var unheard = restarted
        restarted.step(.witnessed)
        #expect(restarted.wouldVote(for: position(2, 1)) == true)
        unheard.now = due
        #expect(unheard.wouldVote(for: position(2, 1)) == true)
    }
}
