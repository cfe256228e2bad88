// A node's part in a format upgrade: new formats are written only after every disk is marked.

import KVBase

/// The format versions recorded in a node's data directories.
public struct DiskFormatVersions: Hashable, Sendable {
    /// The last finalized version known to the node.
    public var finalized = FormatVersion.lowest
    /// The highest format version that the directories may contain, which is finalized or about to be. Nil if the
    /// directories may disagree.
    public var mark: FormatVersion? = .lowest

    public init() {}
}

public struct NodeFormatUpgrade: Sendable {
    /// The versions that are durable on all disks.
    public private(set) var onDisk: DiskFormatVersions
    /// The latest announcement of a controller: its term, the finalized format version, and `closing`, which is nonzero
    /// while the next version is being finalized.
    private var heard: (term: Term, inForce: FormatVersion, closing: UInt64)?
    private var isWriting = false

    public init(_ onDisk: DiskFormatVersions) { self.onDisk = onDisk }

    /// Records the finalized version announced by the active controller of `term`. A nonzero
    /// `closing` means that the next version is being finalized.
    public mutating func hear(_ finalized: FormatVersion, closing: UInt64, term: Term) {
        if let heard, term < heard.term { return }
        heard = (term, finalized, closing)
    }

    /// The desired state on disk. The finalized version never decreases; the marker of an abandoned
    /// upgrade is removed.
    public var wanted: DiskFormatVersions {
        guard let heard else { return onDisk }
        var formatVersions = DiskFormatVersions()
        formatVersions.finalized = max(onDisk.finalized, heard.inForce)
        let next = heard.closing == 0 ? nil : FormatVersion(rawValue: heard.inForce.rawValue + 1)
        formatVersions.mark = max(formatVersions.finalized, next ?? .lowest)
        return formatVersions
    }

    /// Returns the versions to write to all disks, or nil if there is nothing to do. Call `written` afterwards.
    public mutating func write() -> DiskFormatVersions? {
        guard !isWriting, wanted != onDisk else { return nil }
        isWriting = true
        return wanted
    }

    /// Records the result of the write that `write` started: the versions that are now on all disks, or nil if it
    /// failed, so that the disks may differ.
    public mutating func written(_ formatVersions: DiskFormatVersions?) {
        isWriting = false
        if let formatVersions { onDisk = formatVersions } else { onDisk.mark = nil }
    }

    /// The number of the finalization in progress (`closing`) once all disks have its version marker, and otherwise 0.
    public var marked: UInt64 { !isWriting && onDisk == wanted ? heard?.closing ?? 0 : 0 }
}
