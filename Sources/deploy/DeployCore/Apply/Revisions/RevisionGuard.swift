/// Refuses a superseded topology file, and removals that the operator may not have intended.
struct RevisionGuard {
    private let history: FileHistory
    private let options: ApplyOptions
    private let removals: [Removal]
    private let standing: FileHistory.Standing

    init(_ situation: ApplySituation, removals: [Removal]) {
        let history = situation.inventory.history ?? FileHistory()
        (self.history, options, self.removals) = (history, situation.options, removals)
        standing =
            situation.options.file.map {
                history.standing(of: $0, lastChange: situation.observed.lastChange)
            } ?? .current
    }

    var refusals: [ApplyRemark] {
        var refusals: [ApplyRemark] = []
        if case .superseded(let number) = standing, !options.reverts {
            refusals.append(
                ApplyRemark(
                    .superseded,
                    "this file is revision \(number), and has been superseded by \(latest); edit that "
                        + "file, or go back to this one with --revert"))
        }
        let guarded = removals.filter(\.needsConsent)
        let refused = guarded.filter {
            options.removable?.contains($0.kind) != true
                && (options.removable != nil || !history.hasSeen($0.part, standing))
        }
        guard !refused.isEmpty else { return refusals }
        let kinds = Removal.Kind.allCases.filter { kind in guarded.contains { $0.kind == kind } }
        let reason =
            switch standing {
            case _ where options.removable != nil: "which --remove does not allow"
            case .current, .superseded: "and is not the current one"
            case .older: "and is older than \(latest)"
            case .copy: "and may be an outdated copy of \(latest)"
            }
        let text =
            "the file removes \(refused.map(\.text).joined(separator: ", ")), \(reason); if the "
            + "removal is intended, pass --remove \(kinds.map(\.rawValue).joined(separator: ","))"
        return refusals + [ApplyRemark(.removal, text)]
    }

    /// Warnings for a topology file that is accepted, but may undo someone else's changes: it equals an earlier
    /// revision, or is older than the latest.
    var notes: [ApplyRemark] {
        guard let file = options.file, file.digest != history.latest?.digest else { return [] }
        if let number = history.revision(matching: file) {
            return [
                ApplyRemark(.earlierFile, "the file goes back to revision \(number) from \(latest)")
            ]
        }
        guard standing == .older, history.latest != nil else { return [] }
        return [ApplyRemark(.earlierFile, "the file is older than \(latest), and may undo it")]
    }

    private var latest: String {
        history.latest.map { "revision \($0.number) (\($0.place))" } ?? "the cluster's last change"
    }
}
