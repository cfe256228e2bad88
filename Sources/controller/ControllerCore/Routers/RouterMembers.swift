// Which routers belong to the cluster, and which of them are missing.

import KVBase

public enum RouterEvent: Sendable {
    /// All routers that are connected now. The runtime sends this at least twice a second.
    case connected([ConnectedRouter])
    /// The router's connection closed after it announced a shutdown.
    case stopped(RouterIdentity)
}

/// Tracks which routers belong to the cluster. A router becomes a member by connecting, and stays
/// one until it is removed or replaced.
public struct RouterMembers: Sendable {
    static let countMax = 1_000
    /// How long a router may be disconnected before it counts as down. This allows for quick reconnections, as after a
    /// certificate change.
    static let reconnectGrace = Nanoseconds.seconds(2)
    /// How long after a controller failover a router has to reconnect before it counts as down. It may be backing off.
    static let takeoverGrace = Nanoseconds.seconds(5)

    private struct Entry {
        /// The number in the router's metadata key. It is reused after a removal.
        let slot: UInt32
        var member: RouterMember
        var wasSeen = false
        /// When this controller first noticed that the router was not connected, or nil while it is connected.
        var missingSince: Instant?

        var isConnected: Bool { wasSeen && missingSince == nil }
    }

    /// The members, sorted by slot. No two have the same identity.
    private var entries: [Entry]
    /// The slots of routers whose metadata record must still be written or deleted.
    private var unsaved: Set<UInt32> = []

    init(_ stored: [(slot: UInt32, member: RouterMember)]) {
        entries = stored.map { Entry(slot: $0.slot, member: $0.member) }
        entries.sort { $0.slot < $1.slot }
    }

    public var all: [RouterMember] { entries.map(\.member).sorted { $0.identity < $1.identity } }

    public func count(_ state: RouterMember.State) -> Int {
        entries.count { $0.member.state == state }
    }

    /// Updates the members' states. `wallClock` is in milliseconds since 1970.
    mutating func handle(_ event: RouterEvent, now: Instant, wallClock: UInt64) {
        switch event {
        case .connected(let routers): observe(routers, now: now, wallClock: wallClock)
        case .stopped(let identity):
            guard let index = entries.firstIndex(where: { $0.member.identity == identity })
            else { return }
            entries[index].missingSince = now
            setState(.stopped, at: index, since: wallClock)
        }
    }

    /// Removes the disconnected routers that have this name. Throws if no router has the name, or if all that do are
    /// connected.
    mutating func remove(named name: String) throws(DatabaseError) {
        guard entries.contains(where: { $0.member.identity.name == name }) else {
            throw DatabaseError(
                .refused, "there is no router named \(name.prefix(140)); see: kvctl router list")
        }
        guard !remove(where: { $0.member.identity.name == name && !$0.isConnected }).isEmpty else {
            throw DatabaseError(.refused, "router \(name) is running: stop it first")
        }
    }

    /// Removes and returns the routers that this controller has seen disconnected for at least `time`. A `time` of zero
    /// disables expiry. Nothing expires while no router is connected, so that an outage stays visible.
    mutating func expire(after time: Nanoseconds, now: Instant) -> [RouterMember] {
        guard time > .zero, entries.contains(where: \.isConnected) else { return [] }
        return remove { $0.member.state != .up && now - ($0.missingSince ?? now) >= time }
    }

    /// Returns a transaction that stores all unsaved changes of the routers, and marks them as saved.
    mutating func takeChanges() -> MetadataTransaction {
        var transaction = MetadataTransaction()
        guard !unsaved.isEmpty else { return transaction }
        for entry in entries where unsaved.remove(entry.slot) != nil {
            transaction.put(StoreKey.router(entry.slot)) { entry.member.encode(into: &$0) }
        }
        transaction.changes += unsaved.sorted().map { .delete(key: StoreKey.router($0)) }
        unsaved = []
        return transaction
    }

    private mutating func observe(_ routers: [ConnectedRouter], now: Instant, wallClock: UInt64) {
        var versions = Dictionary(routers.map { ($0.identity, $0.version) }) { max($0, $1) }
        for index in entries.indices {
            let entry = entries[index]
            if let version = versions.removeValue(forKey: entry.member.identity) {
                entries[index].wasSeen = true
                entries[index].missingSince = nil
                entries[index].member.version = version
                if version != entry.member.version { unsaved.insert(entry.slot) }
                setState(.up, at: index, since: wallClock)
            } else {
                let since = entry.missingSince ?? now
                entries[index].missingSince = since
                let grace = entry.wasSeen ? Self.reconnectGrace : Self.takeoverGrace
                guard entry.member.state == .up, now - since >= grace else { continue }
                let millis = (now - since).count / 1_000_000
                setState(.down, at: index, since: wallClock - min(millis, wallClock))
            }
        }
        for (identity, version) in versions.sorted(by: { $0.key < $1.key }) {
            admit(RouterMember(identity: identity, version: version, state: .up, since: wallClock))
        }
    }

    private mutating func admit(_ member: RouterMember) {
        if let slot = slot(replacedBy: member.identity) { _ = remove { $0.slot == slot } }
        guard entries.count < Self.countMax else { return }
        let free = entries.indices.first { entries[$0].slot != UInt32($0) } ?? entries.count
        entries.insert(Entry(slot: UInt32(free), member: member, wasSeen: true), at: free)
        unsaved.insert(UInt32(free))
    }

    /// Returns the slot of the disconnected router that a new router replaces, or nil if it replaces none. The match is
    /// by name, or else by addresses; if the list is full, any disconnected router qualifies. Among several matches,
    /// stopped routers go first, then the one that has been in its state longest.
    private func slot(replacedBy identity: RouterIdentity) -> UInt32? {
        func rank(_ entry: Entry) -> (Int, UInt64, UInt32) {
            (entry.member.state == .stopped ? 0 : 1, entry.member.since, entry.slot)
        }
        func first(where matches: (RouterIdentity) -> Bool) -> UInt32? {
            entries.filter { !$0.isConnected && matches($0.member.identity) }
                .min { rank($0) < rank($1) }?.slot
        }
        return first { $0.name == identity.name } ?? first(where: identity.hasAddresses)
            ?? first { _ in entries.count >= Self.countMax }
    }

    private mutating func setState(_ state: RouterMember.State, at index: Int, since: UInt64) {
        guard entries[index].member.state != state else { return }
        entries[index].member.state = state
        entries[index].member.since = since
        unsaved.insert(entries[index].slot)
    }

    private mutating func remove(where matches: (Entry) -> Bool) -> [RouterMember] {
        let removed = entries.filter(matches)
        entries.removeAll(where: matches)
        unsaved.formUnion(removed.map(\.slot))
        return removed.map(\.member)
    }
}

extension RouterMembers {
    mutating func observe(_ event: RouterEvent, _ cluster: ClusterRecords, _ outbox: inout Outbox) {
        let now = cluster.now
        guard outbox.isActive else { return }
        handle(event, now: now, wallClock: cluster.wallClock(now))
        for member in expire(after: cluster.runtime.time(.routersRemoveAfter), now: now) {
            outbox.decide(
                "removed router \(member.identity.name): \(member.state) for longer than "
                    + RuntimeSetting.routersRemoveAfter.name, event: .plain(.daemonsChanged),
                kind: .daemon, in: cluster)
        }
        let transaction = takeChanges()
        if !transaction.changes.isEmpty { outbox.store(transaction, then: .nothing) }
    }

    mutating func removeRouter(
        _ name: String, _ request: RequestID, _ cluster: ClusterRecords, _ outbox: inout Outbox
    ) throws(DatabaseError) {
        try remove(named: name)
        outbox.decide(
            "the operator removed router \(name)", event: .plain(.daemonsChanged), kind: .daemon,
            in: cluster)
        outbox.store(takeChanges(), then: .response(request))
    }
}
