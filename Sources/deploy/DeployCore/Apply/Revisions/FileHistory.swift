// The topology files that were applied to a cluster, and how another file relates to them.
//
// Content alone cannot tell: whoever deletes the host that was added last gets the file from
// before. A file does not name its predecessor either, so its place and its age have to decide.

/// The latest revisions of a cluster's topology file. The hosts store it as part of the inventory.
struct FileHistory: Equatable, Codable, Sendable {
    static let revisionsMax = 32
    private static let holdersMax = 8

    struct Revision: Equatable, Codable, Sendable {
        /// Counts from 1. Zero stands for the time before the history began.
        let number: Int
        let digest: String
        /// Where the file was first applied from.
        let place: String
        let modified: Int64
        /// Whether a run reached the end of its plan. A file that fails supersedes no other.
        var isComplete = false
    }

    enum Standing: Equatable {
        /// The file that was applied last, or an edit of it.
        case current
        /// An earlier revision, which a later one has replaced.
        case superseded(revision: Int)
        /// Written before the file that was applied last, so it cannot be an edit of that.
        case older
        /// A file from elsewhere, whose entries show that it descends at least from revision `basis`.
        case copy(basis: Int)
    }

    private var revisions: [Revision] = []
    /// The places that have applied the latest revision, and so had it.
    private var holders: [String] = []
    /// For each entry of the latest revision, the first revision that had it.
    private var entries: [String: Int] = [:]
    /// The same for the entries that only earlier revisions have.
    private var formerEntries: [String: Int] = [:]
    /// For each part of the cluster, such as a host or the backup, the revision since which the file has had it.
    private(set) var parts: [String: Int] = [:]

    var latest: Revision? { revisions.last }

    /// Returns the number of the last revision with the file's content.
    func revision(matching file: FileStamp) -> Int? {
        revisions.last { $0.digest == file.digest }?.number
    }

    /// `lastChange` is when the hosts were last changed, which is the only evidence while there are no revisions.
    func standing(of file: FileStamp, lastChange: Int64? = nil) -> Standing {
        guard let latest else { return file.modified < lastChange ?? .min ? .older : .current }
        if file.digest == latest.digest { return .current }
        let isOlder = file.modified < latest.modified
        if !isOlder, holders.contains(file.place) || isCheckout(file, after: latest) {
            return .current
        }
        if let number = revision(matching: file),
            revisions.contains(where: { $0.number > number && $0.isComplete })
        {
            return .superseded(revision: number)
        }
        if isOlder { return .older }
        return .copy(basis: file.entries.compactMap { entries[$0] ?? formerEntries[$0] }.max() ?? 0)
    }

    /// Returns whether a file of this standing lacks `part` because someone deleted it, and not because it never had it.
    func hasSeen(_ part: String, _ standing: Standing) -> Bool {
        switch standing {
        case .current: true
        case .superseded, .older: false
        case .copy(let basis): basis >= parts[part] ?? 0
        }
    }

    /// Makes `file` the latest revision. `wanted` are its parts, and `existing` those that predate the history.
    mutating func begin(_ file: FileStamp, wanted: Set<String>, existing: Set<String>) {
        guard file.digest != latest?.digest else {
            if !holders.contains(file.place) {
                holders = (holders + [file.place]).suffix(Self.holdersMax)
            }
            return
        }
        let (isFirst, number) = (revisions.isEmpty, (latest?.number ?? 0) + 1)
        let revision = Revision(
            number: number, digest: file.digest, place: file.place, modified: file.modified)
        revisions = (revisions + [revision]).suffix(Self.revisionsMax)
        holders = [file.place]
        let known = entries.merging(formerEntries) { $1 }
        // Files from before the history may have any entry of its first revision.
        entries = Dictionary(
            uniqueKeysWithValues: file.entries.map { ($0, known[$0] ?? (isFirst ? 0 : number)) })
        let (previous, oldest) = (parts, revisions[0].number)
        formerEntries = known.filter { !file.entries.contains($0) && ($1 >= oldest || oldest == 1) }
        parts = Dictionary(
            uniqueKeysWithValues: wanted.map {
                ($0, previous[$0] ?? (isFirst && existing.contains($0) ? 0 : number))
            })
    }

    mutating func complete() {
        if let last = revisions.indices.last { revisions[last].isComplete = true }
    }

    /// Returns whether the file looks like a commit that only undoes or deletes something, applied by a job that checks
    /// it out at a new place each time. If the file has a home, or this place has had an earlier revision, it is more
    /// likely a copy that was left behind. So is a file that also adds something, or that lies beside the only revision.
    private func isCheckout(_ file: FileStamp, after latest: Revision) -> Bool {
        let directories = [file.place, latest.place].map {
            $0[..<($0.lastIndex(of: "/") ?? $0.endIndex)]
        }
        if revisions.count == 1, directories[0] == directories[1] { return false }
        return !revisions.dropLast().contains { $0.place == latest.place || $0.place == file.place }
            && (revision(matching: file) != nil || file.entries.allSatisfy { entries[$0] != nil })
    }
}
