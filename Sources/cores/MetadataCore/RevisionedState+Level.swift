// The finalized format version, as any copy of the metadata has it.

import KVBase

extension RevisionedState {
    /// Nil at level 1.
    public var levelMark: LevelMark? {
        self.get(LevelMark.key).flatMap { try? LevelMark($0.value) }
    }

    public var level: Level {
        levelMark.map { Level(rawValue: $0.level) ?? .highest } ?? .first
    }
}
