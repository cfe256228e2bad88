import KVBase

/// The routers that use the hub during one tenure (one node's period as the hub), and what each of them may have
/// missed.
///
/// A router that has a lease is on the *roster*. Two rules let its subscriptions move to the next tenure:
/// - A tenure opens only once every router that may have a lease has reported, or all earlier leases have expired.
/// - A router is *admitted*, and gets a lease, only once the whole roster has acknowledged a roster that lists it.
///
/// Routers with a lease therefore know of each other, and no tenure publishes without them.
struct Tenure: Sendable {
    /// The channels on which messages were published while a router received none.
    private struct Absence: Sendable {
        static let channelsMax = 256

        let end: Instant
        /// The position at which the router's stream stopped; nil in `sinceOpening`.
        let position: UInt64?
        var channels: Set<Publication> = []

        var missed: [Publication] {
            channels.sorted {
                $0.channel == $1.channel
                    ? !$0.isSharded && $1.isSharded
                    : $0.channel.lexicographicallyPrecedes($1.channel)
            }
        }

        /// Returns a copy with the channels of `publications` added, or nil if that would exceed `channelsMax`
        /// channels or one of them is unknown.
        func adding(_ publications: [Publication?]) -> Absence? {
            var grown = self
            for one in publications {
                guard let one else { return nil }
                grown.channels.insert(one.withoutContent)
            }
            return grown.channels.count <= Self.channelsMax ? grown : nil
        }
    }

    private struct Member: Sendable {
        enum Stage { case attached, resumed, streaming }

        let id: MemberID
        /// The router's connection to the hub. Nil once the connection has closed, which also resets `stage`.
        var link: Hub.RouterID?
        var stage = Stage.attached
        var heardAt: Instant
        /// The router's report of what it received from its previous hub. It is kept only until the tenure opens.
        var report: HandoverReport?
        /// The number of the first roster that lists this member; nil while the member is not on the roster.
        var listedIn: UInt64?
        var acknowledgedRoster: UInt64 = 0
        var isAdmitted = false
        var position: UInt64 = 0
        /// The values of `clock` when `position` last changed, and when the member was last sent the positions.
        var movedAt: UInt64 = 0
        var toldAt: UInt64 = 0
        var absence: Absence?
    }

    let id: TenureID
    let seat: HubSeat
    /// When all leases of earlier tenures have expired.
    private let opensAt: Instant
    /// Whether this is the first tenure in its Raft term.
    private let isFirstInTerm: Bool
    private(set) var isOpen = false

    private var members: [Member] = []
    private var rosterNumber: UInt64 = 0
    /// A logical clock that counts the events sent and the batches published, so no member's `position` exceeds it.
    private var clock: UInt64 = 0
    /// The earlier tenures that are known to precede this one directly: no other tenure published a message in between.
    private var predecessors: Set<TenureID> = []
    /// The channels published on since this tenure opened, which a router that arrives late from one of `predecessors`
    /// has missed. Nil before the opening, and once it has expired or has too many channels.
    private var sinceOpening: Absence?

    init(id: TenureID, seat: HubSeat, opensAt: Instant, isFirstInTerm: Bool) {
        (self.id, self.seat, self.opensAt, self.isFirstInTerm) = (id, seat, opensAt, isFirstInTerm)
    }

    var streamingLinks: [Hub.RouterID] {
        members.compactMap { $0.stage == .streaming ? $0.link : nil }
    }

    /// Returns the connection on which the member last attached, or nil if the member is unknown or the connection has
    /// closed.
    func link(of member: MemberID) -> Hub.RouterID? {
        index(of: member).flatMap { members[$0].link }
    }

    func isRestoring(_ member: MemberID) -> Bool {
        index(of: member).map { members[$0].stage == .attached } ?? false
    }

    private func index(of member: MemberID) -> Int? { members.firstIndex { $0.id == member } }

    private var roster: HubRoster {
        HubRoster(number: rosterNumber, members: members.filter { $0.listedIn != nil }.map(\.id))
    }

    // MARK: Connections

    /// Adds the member if it is new, stops its stream of messages, and binds it to the connection `link`.
    mutating func attach(_ member: MemberID, on link: Hub.RouterID, now: Instant) {
        if let former = self.link(of: member), former != link { linkDidClose(former, now: now) }
        if index(of: member) == nil { members.append(Member(id: member, heardAt: now)) }
        let index = index(of: member)!
        stopStream(index, now: now)
        members[index].link = link
    }

    /// Stops the stream of the member whose connection has closed. The member stays on the roster, because its lease
    /// may still be valid.
    mutating func linkDidClose(_ link: Hub.RouterID, now: Instant) {
        guard let index = members.firstIndex(where: { $0.link == link }) else { return }
        stopStream(index, now: now)
        members[index].link = nil
    }

    /// Removes the member on `link`, which has given up its lease, and announces the roster if it has changed. Does
    /// nothing before the tenure opens.
    mutating func remove(link: Hub.RouterID, into output: inout Hub.Output) {
        guard isOpen, let index = members.firstIndex(where: { $0.link == link }) else { return }
        if members.remove(at: index).listedIn != nil { announceRoster(into: &output) }
    }

    private mutating func stopStream(_ index: Int, now: Instant) {
        if members[index].stage == .streaming {
            members[index].absence = Absence(
                end: now + HubTiming.absenceMax, position: members[index].position)
        }
        members[index].stage = .attached
    }

    // MARK: Joining

    /// Takes the report of an attached member, which joins at once if the tenure is open.
    mutating func resume(
        _ member: MemberID, _ report: HandoverReport, now: Instant, into output: inout Hub.Output
    ) {
        guard let index = index(of: member), members[index].stage == .attached else { return }
        (members[index].stage, members[index].heardAt) = (.resumed, now)
        if isFirstInTerm, report.finalSeat?.next == seat { predecessors.insert(report.tenure) }
        guard isOpen else {
            if report.hasLease { predecessors.insert(report.tenure) }
            members[index].report = report
            return
        }
        enlist(index, into: &output)
        welcome(index, missed: missed(by: members[index], report), into: &output)
    }

    /// Records that a batch has arrived from the member, with the roster that it acknowledges, and admits the member
    /// once the whole roster knows of it. Returns what the member may do.
    mutating func hear(_ header: MemberHeader, now: Instant, into output: inout Hub.Output)
        -> MemberStanding
    {
        guard let index = index(of: header.member) else { return .detached }
        members[index].heardAt = now
        guard members[index].stage == .streaming else {
            let isReserved = members[index].stage == .resumed && members[index].report!.hasLease
            return isReserved ? .reserved : .waiting
        }
        members[index].acknowledgedRoster = max(
            members[index].acknowledgedRoster, header.rosterNumber)
        enlist(index, into: &output)
        if !members[index].isAdmitted, let listedIn = members[index].listedIn {
            members[index].isAdmitted = members.allSatisfy {
                $0.listedIn == nil || $0.acknowledgedRoster >= listedIn
            }
        }
        return members[index].isAdmitted ? .admitted : .waiting
    }

    /// Opens the tenure as soon as that is safe, and expires leases. Call it only while the node is the hub.
    mutating func advance(now: Instant, into output: inout Hub.Output) {
        if !isOpen {
            guard now >= opensAt || hasAllReports else { return }
            open(now: now, into: &output)
        }
        var hasChanged = false
        for index in members.indices {
            if members[index].listedIn != nil, members[index].heardAt + HubTiming.lease <= now {
                (members[index].listedIn, members[index].isAdmitted) = (nil, false)
                hasChanged = true
            }
            if let end = members[index].absence?.end, end <= now { members[index].absence = nil }
        }
        if let end = sinceOpening?.end, end <= now { sinceOpening = nil }
        members.removeAll { $0.link == nil && $0.listedIn == nil && $0.absence == nil }
        if hasChanged { announceRoster(into: &output) }
    }

    /// Whether at least one router with a lease has reported, and every router on the roster of such a report has
    /// reported too.
    private var hasAllReports: Bool {
        let reported = Set(members.filter { $0.report != nil }.map(\.id))
        let leased = members.compactMap(\.report).filter(\.hasLease)
        return !leased.isEmpty && leased.allSatisfy { reported.isSuperset(of: $0.roster) }
    }

    private mutating func open(now: Instant, into output: inout Hub.Output) {
        (isOpen, rosterNumber) = (true, 1)
        sinceOpening = Absence(end: now + HubTiming.absenceMax, position: nil)
        for index in members.indices where members[index].report != nil {
            members[index].listedIn = rosterNumber
        }
        for index in members.indices where members[index].stage == .resumed {
            let report = members[index].report!
            let missed =
                hasAllAcknowledged(members[index].id, report)
                ? [] : missed(by: members[index], report)
            welcome(index, missed: missed, into: &output)
        }
        for index in members.indices { members[index].report = nil }
    }

    /// Whether the reports show that the member has received every message that its last hub acknowledged. This is the
    /// only evidence after a crash, and needs the report of every router that could publish there.
    private func hasAllAcknowledged(_ member: MemberID, _ own: HandoverReport) -> Bool {
        own.hasLease
            && own.roster.allSatisfy { publisher in
                guard let report = index(of: publisher).flatMap({ members[$0].report }) else {
                    return false
                }
                return report.tenure == own.tenure && !report.hasDoubt
                    && report.positions[member, default: 0] <= own.position
            }
    }

    private func missed(by member: Member, _ report: HandoverReport) -> [Publication]? {
        if report.isSealed, predecessors.contains(report.tenure) { return sinceOpening?.missed }
        guard let absence = member.absence else { return nil }
        let isContinued = report.tenure == id && report.position == absence.position
        return isContinued ? absence.missed : nil
    }

    private mutating func welcome(
        _ index: Int, missed: [Publication]?, into output: inout Hub.Output
    ) {
        members[index].stage = .streaming
        (members[index].position, members[index].toldAt, members[index].absence) = (clock, 0, nil)
        let welcome = HubWelcome(tenure: id, roster: roster, position: clock, missed: missed)
        output.append((members[index].link!, .joined(welcome)))
    }

    private mutating func enlist(_ index: Int, into output: inout Hub.Output) {
        guard members[index].listedIn == nil else { return }
        members[index].listedIn = rosterNumber + 1
        announceRoster(into: &output)
    }

    private mutating func announceRoster(into output: inout Hub.Output) {
        rosterNumber += 1
        let event = HubEvent.roster(roster)
        for link in streamingLinks { output.append((link, event)) }
    }

    // MARK: Messages

    /// Records the publications of one batch, including lost ones; nil is a lost message on an unknown channel. `sent`
    /// counts the resulting events by connection.
    mutating func didPublish(_ publications: [Publication?], sent: [Hub.RouterID: UInt64]) {
        clock += 1 + sent.values.reduce(0, +)
        sinceOpening = sinceOpening?.adding(publications)
        for index in members.indices {
            if members[index].stage != .streaming {
                // A position that the member cannot have reached tells the next tenure of the gap.
                members[index].position = clock
                members[index].absence = members[index].absence?.adding(publications)
            } else if let count = sent[members[index].link!] {
                members[index].position += count
            } else {
                continue
            }
            members[index].movedAt = clock
        }
    }

    /// Returns the stream positions, by member, that have changed since the last call for `member`.
    mutating func takePositions(for member: MemberID) -> [MemberID: UInt64] {
        guard let index = index(of: member) else { return [:] }
        let toldAt = exchange(&members[index].toldAt, with: clock)
        var positions: [MemberID: UInt64] = [:]
        for other in members where other.movedAt > toldAt { positions[other.id] = other.position }
        return positions
    }
}

/// The durations on which hubs and their members agree.
public enum HubTiming {
    /// How long after a member's last batch no hub may publish without that member. It bounds the delay that a dead
    /// router causes, and the time within which a change of the hub is certain to keep all subscribers.
    public static let lease = Nanoseconds.seconds(2)
    /// The part of `lease` that a member relies on, which allows for 5 % of clock drift.
    static let trustedLease = Nanoseconds.milliseconds(1_900)
    public static let heartbeatInterval = Nanoseconds.milliseconds(250)
    /// The pause after a hub has refused a batch, or has told the member to wait.
    public static let retryDelay = Nanoseconds.milliseconds(10)
    /// How long a former hub may take to respond to its last batch and to seal its tenure.
    public static let formerHubTimeout = Nanoseconds.seconds(1)
    /// How long a hub remembers what an absent router misses, and a router that has missed nothing waits for a hub.
    public static let absenceMax = Nanoseconds.seconds(30)
}
