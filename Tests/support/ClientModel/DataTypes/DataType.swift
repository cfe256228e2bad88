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
    let formatVersion: Int
    var isInTransaction = false

    /// Some keys of the family that one command can name together with `key`.
    func someKeys() -> [Key] { mix.some(family.keys.filter { $0.table == key.table }) }

    func command() -> Command {
        while true {
            let type: any DataType.Type =
                if key.table == nil {
                    mix.choose(["strings": Strings.self, "hashes": Hashes.self, "keys": Keys.self])
                } else if family.table?.guarantee == .siblings {
                    Siblings.self
                } else {
                    mix.choose(["fields": Fields.self, "records": Records.self])
                }
            if let command = type.draw(self) { return command }
        }
    }
}
