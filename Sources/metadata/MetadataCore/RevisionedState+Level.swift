// The finalized format version, as any copy of the metadata has it.

import KVBase

extension RevisionedState {
    /// Nil at format version 1.
    public var levelMark: FormatVersionMarker? {
        self.get(FormatVersionMarker.key).flatMap { try? FormatVersionMarker($0.value) }
    }

    public var level: FormatVersion {
        levelMark.map { FormatVersion(rawValue: $0.level) ?? .highest } ?? .first
    }
}
