// Upgrades of the cluster's format version. See docs/internals/format-versions.md.

import KVBase

/// The state of a format upgrade. Each step is persisted before it takes effect.
///
/// First, all daemons must support the next version for a waiting period. Then older daemons are no
/// longer admitted, and the others mark their disks so that older programs refuse them. Once all
/// have, the version is finalized. Until then, `hold` reverses the upgrade.
public struct FormatUpgrade: Hashable, Sendable {
    /// A daemon as the active controller knows it.
    public struct Daemon: Hashable, Sendable {
        /// The type of a daemon. The cases are in the order in which daemons are upgraded.
        public enum Kind: UInt8, Sendable { case controller, node, router }

        public var kind: Kind
        public var name: String
        /// The daemon's program version.
        public var version: String
        /// The format versions that the daemon supports, or nil if this controller has not heard from the daemon.
        public var formatVersions: FormatVersionRange?
        public var isUp: Bool
        /// The `Closing.number` of the finalization that the daemon has recorded on its disks. Nil if it has no
        /// storage.
        public var marked: UInt64?
        public var replicas: Int
        /// Whether the daemon has replicas and all of their groups have lost their majority, so that the replicas
        /// cannot be replaced.
        public var isIrreplaceable: Bool

        public init(
            kind: Kind, name: String, version: String, formatVersions: FormatVersionRange?,
            isUp: Bool,
            marked: UInt64?, replicas: Int = 0, isIrreplaceable: Bool = false
        ) {
            self.kind = kind
            self.name = name
            self.version = version
            self.formatVersions = formatVersions
            self.isUp = isUp
            self.marked = marked
            self.replicas = replicas
            self.isIrreplaceable = isIrreplaceable
        }
    }

    public struct Closing: Hashable, Sendable {
        /// The metadata revision at which the finalization began. It is unique and never 0.
        public var number: UInt64
        /// The names of the stopped daemons that the finalization does not wait for. They have no data, or none that
        /// could be saved.
        public var without: [String]
    }

    /// The waiting period before an upgrade is finalized, during which every known daemon has supported the next format
    /// version.
    struct Watch: Hashable, Sendable {
        /// The start of the waiting period, in milliseconds since 1970.
        var since: UInt64
        /// The term of the controller that is tracking the waiting period.
        var term: Term
    }

    public enum Phase: String, Sendable { case mixed, waiting, held, closing, done }

    /// The finalized format version.
    public private(set) var formatVersion = FormatVersion.lowest
    private(set) var watch: Watch?
    public private(set) var closing: Closing?

    public init(formatVersion: FormatVersion = .lowest) { self.formatVersion = formatVersion }

    /// Since when all daemons have continuously supported the next version, in wall-clock
    /// milliseconds since 1970. Nil if no waiting period is running.
    public var since: UInt64? { watch?.since }

    /// The next format version, if this program supports one.
    public var target: FormatVersion? { FormatVersion(rawValue: formatVersion.rawValue + 1) }

    /// The format version that a daemon must support to be admitted.
    public var admitted: FormatVersion { closing == nil ? formatVersion : target ?? formatVersion }

    public func phase(isHeld: Bool) -> Phase {
        if target == nil { return .done }
        if closing != nil { return .closing }
        return isHeld ? .held : watch != nil ? .waiting : .mixed
    }

    // MARK: Who is in the way

    /// Why `daemon` blocks the upgrade, and the remedy. Nil if it does not.
    public func obstacle(_ daemon: Daemon) -> String? {
        if target == nil || !daemon.isUp && closing?.without.contains(daemon.name) == true {
            return nil
        }
        if isOld(daemon) {
            return "to be upgraded" + (daemon.isUp ? "" : "; " + remedy(of: daemon))
        }
        // Routers store nothing, so none is waited for: its version is checked when it reconnects.
        if daemon.kind == .router { return nil }
        guard daemon.isUp else { return remedy(of: daemon) }
        guard daemon.formatVersions != nil else { return "has not responded yet" }
        guard let closing, let marked = daemon.marked, marked != closing.number else { return nil }
        return "is updating the format version on its disks"
    }

    private func remedy(of daemon: Daemon) -> String {
        switch daemon.kind {
        case .router: "down"
        case .node where daemon.isIrreplaceable:
            "down: start it; permanently lost: kvctl upgrade finalize --without "
                + "\(Shell.quote(daemon.name))"
        case .node where daemon.replicas > 0:
            "down: start it, or " + Shell.kvctl("replace", daemon.name)
        case .node: "down: start it, or " + Shell.kvctl("node remove", daemon.name)
        case .controller: "down: start it, or " + Shell.kvctl("controller remove", daemon.name)
        }
    }

    private func isOld(_ daemon: Daemon) -> Bool {
        guard let target, let formatVersions = daemon.formatVersions else { return false }
        return formatVersions.highest < target.rawValue
    }

    // MARK: Steps

    /// Returns the next state, which equals this one if nothing changes. All daemons must support
    /// the next version for `wait`. `clock` is in milliseconds since 1970, `revision` is the newest
    /// metadata revision, and `term` is this controller's.
    func next(
        _ daemons: [Daemon], after wait: Nanoseconds, isHeld: Bool, clock: UInt64,
        revision: Revision, term: Term
    ) -> FormatUpgrade {
        // Restored metadata may predate an upgrade; nodes report the format version they write.
        let written = daemons.compactMap { $0.kind == .node ? $0.formatVersions?.lowest : nil }
            .max()
        if let written = written.flatMap({ FormatVersion(rawValue: $0) }), written > formatVersion {
            return FormatUpgrade(formatVersion: written)
        }
        guard let target, !isHeld else { return FormatUpgrade(formatVersion: formatVersion) }
        let isBlocked = daemons.contains { obstacle($0) != nil }
        if closing != nil { return isBlocked ? self : FormatUpgrade(formatVersion: target) }
        var next = self
        if daemons.contains(where: isOld) {
            next.watch = nil
        } else if !isBlocked {
            let watch = watch ?? Watch(since: clock, term: term)
            next.watch = watch
            if clock >= watch.since, clock - watch.since >= wait.count / 1_000_000 {
                next.closing = Closing(number: revision.rawValue, without: [])
            }
        }
        return next
    }

    /// Returns the state with its waiting period cleared, so that the period starts over.
    func interrupted() -> FormatUpgrade {
        var next = self
        next.watch = nil
        return next
    }

    /// Returns the state for a controller that becomes active in `term`, after the controller of term `last`. The
    /// waiting period continues only if the previous controller was tracking it.
    func passed(from last: Term, to term: Term) -> FormatUpgrade {
        var next = self
        next.watch = watch?.term == last ? watch : nil
        next.watch?.term = term
        return next
    }

    /// Returns the state in which finalization has begun, skipping the waiting period and the stopped daemons named in
    /// `without`. Throws `.refused`, naming the daemons that block it.
    func finish(
        _ daemons: [Daemon], without: [String], isHeld: Bool, revision: Revision
    ) throws(DatabaseError) -> FormatUpgrade {
        guard target != nil else {
            throw DatabaseError(
                .refused,
                "the cluster is at format version \(formatVersion.rawValue), the latest that this "
                    + "controller supports")
        }
        guard !isHeld else {
            throw DatabaseError(.refused, "the upgrade is on hold; first: kvctl upgrade hold --end")
        }
        for name in without {
            guard daemons.contains(where: { $0.name == name }) else {
                throw DatabaseError(.refused, "there is no daemon named \(name)")
            }
            // Routers may share a name.
            for daemon in daemons where daemon.name == name {
                guard daemon.kind != .controller else {
                    throw DatabaseError(
                        .refused,
                        "\(name) has a copy of the metadata: "
                            + Shell.kvctl("controller remove", name))
                }
                guard daemon.replicas == 0 || daemon.isIrreplaceable else {
                    throw DatabaseError(
                        .refused,
                        "\(name) holds \(plural(daemon.replicas, "replica")): "
                            + Shell.kvctl("replace", name)
                    )
                }
                guard !daemon.isUp else {
                    throw DatabaseError(
                        .refused, "\(name) is running: stop it first, or upgrade it")
                }
            }
        }
        var next = self
        next.closing = nil
        let left = daemons.filter { !without.contains($0.name) && next.obstacle($0) != nil }
        guard left.isEmpty else {
            let list = left.map { "\($0.name) (\(next.obstacle($0) ?? ""))" }
            throw DatabaseError(
                .refused,
                "not all daemons are ready to finalize the upgrade: "
                    + "\(list.joined(separator: ", ")); see: kvctl upgrade status"
            )
        }
        next.closing = Closing(number: revision.rawValue, without: without)
        return next
    }

    // MARK: Records

    /// The metadata keys of the waiting period and of the finalization. They are under `setting/`, where unknown keys
    /// are ignored by controllers of the previous release, one of which may become active during the upgrade.
    public static let sinceKey = Bytes("setting/upgrade.since".utf8)
    public static let closingKey = Bytes("setting/upgrade.closing".utf8)

    /// Decodes the upgrade state from a copy of the metadata. `value` returns the stored value of a key, or nil if
    /// there is none. A copy may be so old that its version is below `lowest`. Its upgrade state is then ignored, or it
    /// would count towards the version after `lowest`.
    public init(_ value: (Bytes) -> Bytes?) throws(DatabaseError) {
        guard let marker = value(StoreKey.formatVersion),
            try !FormatVersionMarker(marker).isBelowLowest
        else { return }
        for key in [StoreKey.formatVersion, Self.sinceKey, Self.closingKey] {
            if let value = value(key) { _ = try load(key, value) }
        }
    }

    /// Decodes one metadata record into this state. Returns false if the key does not belong to the upgrade.
    mutating func load(_ key: Bytes, _ value: Bytes) throws(DatabaseError) -> Bool {
        switch key {
        case StoreKey.formatVersion:
            formatVersion = try FormatVersionMarker(value).known(in: "the metadata")
        case Self.sinceKey:
            let numbers = String(decoding: value, as: UTF8.self).split(separator: ",")
                .compactMap { UInt64($0) }
            if numbers.count == 2 {
                watch = Watch(since: min(numbers[0], .max / 2), term: Term(numbers[1]))
            }
        case Self.closingKey:
            let words = String(decoding: value, as: UTF8.self).split(separator: ",")
            closing = words.first.flatMap { UInt64($0) }.map {
                Closing(number: $0, without: words.dropFirst().map(String.init))
            }
        default: return false
        }
        return true
    }

    /// Returns the metadata changes that turn this stored state into `next`. `version` is this program's release, which
    /// is written to the format version marker.
    public func changes(to next: FormatUpgrade, version: String) -> [MetadataChange] {
        func change(_ key: Bytes, _ text: String?) -> MetadataChange {
            guard let text else { return .delete(key: key) }
            return .put(key: key, value: Bytes(text.utf8), lease: .none)
        }
        var changes: [MetadataChange] = []
        if next.formatVersion != formatVersion {
            let mark = FormatVersionMarker(
                formatVersion: next.formatVersion.rawValue, version: version)
            changes.append(.put(key: StoreKey.formatVersion, value: mark.encode(), lease: .none))
        }
        if next.watch != watch {
            let text = next.watch.map { "\($0.since),\($0.term.rawValue)" }
            changes.append(change(Self.sinceKey, text))
        }
        if next.closing != closing {
            let text = next.closing.map { (["\($0.number)"] + $0.without).joined(separator: ",") }
            changes.append(change(Self.closingKey, text))
        }
        return changes
    }
}
