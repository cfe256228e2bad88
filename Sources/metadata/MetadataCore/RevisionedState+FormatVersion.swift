// The finalized format version, as any copy of the metadata has it.

import KVBase

extension RevisionedState {
    /// Nil at format version 1.
    public var formatMarker: FormatVersionMarker? {
        self.get(FormatVersionMarker.key).flatMap { try? FormatVersionMarker($0.value) }
    }

    public var formatVersion: FormatVersion {
        formatMarker.map { FormatVersion(rawValue: $0.formatVersion) ?? .highest } ?? .first
    }
}
