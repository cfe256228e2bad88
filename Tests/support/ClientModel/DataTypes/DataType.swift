import KVBase

/// Generates commands, each with its sequential model. To add a data type, write one and list it in `Target.command`.
protocol DataType {
    /// Nil if the drawn command does not apply to the target.
    static func draw(_ target: Target) -> Command?
}

/// What a command is drawn for.
struct Target {
    let mix: Mix
    let family: Family
    let key: Key
    let formatVersion: FormatVersion
    var isInTransaction = false

    /// Whether `RENAME` and `MSETNX` can be used. They make the leader evaluate a transaction, which excludes tables.
    var allowsBarriers: Bool { !isInTransaction || family.hasPrograms }

    /// Some keys of the family that one command can name together with `key`.
    func someKeys() -> [Key] { mix.some(family.keys.filter { $0.table == key.table }) }

    func command() -> Command {
        while true {
            let type: any DataType.Type =
                if let mainType = family.mainType {
                    drawType(favoring: mainType)
                } else if key.table == nil {
                    mix.choose(["strings": Strings.self, "hashes": Hashes.self, "keys": Keys.self])
                } else if family.table?.guarantee == .siblings {
                    Siblings.self
                } else {
                    mix.choose(["fields": Fields.self, "records": Records.self])
                }
            if let command = type.draw(self) { return command }
        }
    }

    /// With equal shares, most commands would fail with `WRONGTYPE`, and collections would stay small.
    private func drawType(favoring mainType: any DataType.Type) -> any DataType.Type {
        switch mix.number(1...16) {
        case 1: mix.any([Lists.self, Sets.self, SortedSets.self, Hashes.self, Scripts.self])
        case 2: Strings.self
        case 3: Deletions.self
        case 4, 5: Keys.self
        default: mainType
        }
    }
}
