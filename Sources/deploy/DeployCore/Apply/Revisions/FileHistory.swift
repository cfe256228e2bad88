// The topology files that were applied to a cluster, and how another file relates to them.
//
// Content alone cannot tell: whoever deletes the host that was added last gets the file from
// before. A file does not name its predecessor either, so its place and its age have to decide.

/// The latest revisions of a cluster's topology file. The hosts store it as part of the inventory.
struct FileHistory: Equatable, Codable, Sendable {
    static let revisionsMax = 32
    private static let holdersMax = 8

    struct Revision: Equatable, Codable, Sendable {
        /// The revision's number, counting from 1. Elsewhere in `FileHistory`, 0 stands for the time before the history
        /// began.
        let number: Int
        let digest: String
        /// The machine and path from which this revision was first applied, as `MACHINE:PATH`.
        let place: String
        let modified: Int64
        /// Whether an `apply` of this revision ran to the end. Only a complete revision supersedes earlier ones.
        var isComplete = false
    }

    enum Standing: Equatable {
        /// The topology file is the revision that was applied last, or an edit of it.
        case current
        /// The topology file equals an earlier revision, which a later one has replaced.
        case superseded(revision: Int)
        /// The topology file was modified before the latest revision was, so it cannot be an edit of that revision.
        case older
        /// The topology file comes from another machine or path, and may be outdated. Its entries show that it derives
        /// from revision `basis` or a later one.
        case copy(basis: Int)
    }

    private var revisions: [Revision] = []
    /// The locations (`MACHINE:PATH`) from which the latest revision was applied. A newer file at one of them counts as
    /// an edit of that revision.
    private var holders: [String] = []
    /// Maps the hash of each entry of the latest topology file, such as a host or a setting, to the number of the first
    /// revision that had it.
    private var entries: [String: Int] = [:]
    /// Like `entries`, for the entries that earlier revisions had and the latest one lacks: the number of the first
    /// revision that had each, by its hash.
    private var formerEntries: [String: Int] = [:]
    /// For each part of the cluster, such as a host or the backup, the number of the revision that added it to the
    /// topology file, or 0 if it predates the history.
    private(set) var parts: [String: Int] = [:]

    var latest: Revision? { revisions.last }

    /// Returns the number of the last revision with the file's content.
    func revision(matching file: FileStamp) -> Int? {
        revisions.last { $0.digest == file.digest }?.number
    }

    /// Returns how `file` relates to the applied revisions, such as whether it is current or outdated. While there are
    /// no revisions, it only compares the file's modification time with `lastChange`, when the hosts were last changed.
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

    /// Returns whether a topology file of this `standing` derives from a revision that had `part`, such as a host. If
    /// so, and the file lacks the part, someone deleted it on purpose.
    func hasSeen(_ part: String, _ standing: Standing) -> Bool {
        switch standing {
        case .current: true
        case .superseded, .older: false
        case .copy(let basis): basis >= parts[part] ?? 0
        }
    }

    /// Records `file` as the latest revision, not yet complete. If it already is the latest, only its location is
    /// noted. `wanted` are the parts of the cluster that the file has, such as hosts, and `existing` the parts that the
    /// cluster had before.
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

    /// Returns whether `file` looks like a fresh checkout of a commit that only reverts or deletes entries, as made by
    /// a job that uses a new path each time.
    ///
    /// It is more likely a stale copy, and the result is false, if its path or the latest revision's path was used for
    /// an earlier revision, if it adds an entry without matching an earlier revision, or if it lies in the same
    /// directory as the only revision.
    private func isCheckout(_ file: FileStamp, after latest: Revision) -> Bool {
        let directories = [file.place, latest.place].map {
            $0[..<($0.lastIndex(of: "/") ?? $0.endIndex)]
        }
        if revisions.count == 1, directories[0] == directories[1] { return false }
        return !revisions.dropLast().contains { $0.place == latest.place || $0.place == file.place }
            && (revision(matching: file) != nil || file.entries.allSatisfy { entries[$0] != nil })
    }
}
