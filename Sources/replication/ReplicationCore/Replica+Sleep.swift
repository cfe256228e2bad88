// Idle groups sleep: they exchange heartbeats once per `Tuning.sleepInterval`, and meanwhile presume that their members
// are there. The runtime watches the members' nodes, and reports `Event.silent` or `Event.unreachable` if one is not.
//
// Safety does not depend on that presumption. A sleeping leader renews no lease, and a replica that wakes only makes a
// promise that nobody relies on.

import KVBase

extension Replica {
    /// Wakes the replica if `event` needs that, and postpones a leader's sleep if it shows that the group is in use.
    mutating func stir(for event: borrowing Event, now: Instant, into effects: inout Effects) {
        switch event {
        case .message(_, .heartbeatResponse), .message(_, .retain), .message(_, .sleep), .persisted,
            .applied, .compact, .spill, .restarted, .witnessed, .wasCommitted:
            return
        case .tick:
            // This is no use of the group, so a leader sleeps again once all followers have responded.
            if isAsleep, now >= deadline { wake(heardAt: .origin, now: now, into: &effects) }
            return
        case .unreachable(let member), .silent(let member, _):
            guard role == .leader || member == leader else { return }
        default: break
        }
        usedAt = now
        guard isAsleep else { return }
        switch event {
        case .message(let from, _) where from == leader && role != .leader: isAsleep = false
        case .silent(let member, let since):
            wake(heardAt: since, from: member, now: now, into: &effects)
        case .nominate:
            // The voters' promises then end with the nominee's, instead of beginning with its request.
            for member in membership.all where member.replica != id && member.replica != leader {
                effects.messages.append((member.replica, .wake(term: term)))
            }
            wake(heardAt: now, now: now, into: &effects)
        default: wake(heardAt: now, now: now, into: &effects)
        }
    }

    /// Resumes the timers as if heartbeats had been exchanged until now, or with `silent` only until `heardAt`. A
    /// follower then wakes its leader, which keeps its office if it responds within the promise.
    private mutating func wake(
        heardAt: Instant, from silent: ReplicaID = .none, now: Instant, into effects: inout Effects
    ) {
        isAsleep = false
        let leaderHeardAt = role == .leader ? now : heardAt
        promiseUntil = max(promiseUntil, leaderHeardAt + tuning.leaseDuration)
        promisedTo = leader
        guard role == .leader else {
            resetFallback(leaderHeardAt)
            return effects.messages.append((leader, .wake(term: term)))
        }
        leadership?.presumeResponses { $0 == silent ? heardAt : now }
        sendHeartbeats(now: now, into: &effects)
    }

    /// Puts an idle group to sleep. Call it right after heartbeats were sent, which tell the followers that they have
    /// everything.
    mutating func sleepIfIdle(now: Instant, into effects: inout Effects) {
        guard maySleep, now - usedAt >= tuning.sleepInterval, isLeased(at: now),
            applied == log.lastIndex, leadership?.isIdle(last: applied, tuning, now: now) == true
        else { return }
        isAsleep = true
        leadership?.sleep(tuning, into: &effects)
    }

    mutating func receiveSleep(
        term: Term, from: ReplicaID, now: Instant, into effects: inout Effects
    ) {
        guard term == hardState.term, from == leader else { return }
        // A nominee would campaign as soon as the heartbeats pause.
        if let nomination, now <= nomination.until {
            return effects.messages.append((leader, .wake(term: term)))
        }
        (isAsleep, nomination) = (true, nil)
        resetFallback(now + tuning.sleepInterval)
    }
}

extension Leadership {
    /// Whether nothing is pending, and every follower responds and has the log up to `last`.
    fileprivate func isIdle(last: LogIndex, _ tuning: Tuning, now: Instant) -> Bool {
        transfer == nil && pendingChange == nil && reads.count == 0 && !reads.isInFlight
            && followers.allSatisfy {
                $0.state == .replicate && $0.match == last
                    && now - ($0.acknowledgedAt ?? .origin) < tuning.leaseDuration
            }
    }

    fileprivate mutating func sleep(_ tuning: Tuning, into effects: inout Effects) {
        heartbeatDue = heartbeatDue + tuning.sleepInterval
        presumeResponses { _ in .distantFuture }
        for follower in followers {
            effects.messages.append((follower.member.replica, .sleep(term: term)))
        }
    }

    fileprivate mutating func presumeResponses(until time: (ReplicaID) -> Instant) {
        for index in followers.indices {
            followers[index].presumedAt = time(followers[index].member.replica)
        }
    }
}
