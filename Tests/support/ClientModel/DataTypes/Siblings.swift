/// Records of a `CONFLICTS KEEP` table. They have no sequential model; `ValueChecker` checks them.
enum Siblings: DataType {
    static func draw(_ target: Target) -> Command? {
        let (mix, key, family) = (target.mix, target.key, target.family)
        guard mix.oneIn(2) else {
            let version = mix.oneIn(4) ? nil : family.versions[key.slot]
            return write(
                key, version != nil && mix.oneIn(4) ? nil : mix.value(), replacing: version)
        }
        var command = Records.get(key)
        command.followUp = { exchange in
            if let values = exchange.result?[0]?.elements, let context = exchange.result?[1]?.text {
                family.versions[key.slot] = .init(values: values.compactMap(\.text), token: context)
            }
            return nil
        }
        return command
    }

    /// `value`: nil to delete.
    static func write(_ key: Key, _ value: String?, replacing version: Family.Version?) -> Command {
        var command = value.map { Records.put(key, $0) } ?? Fields.delete(key, name: "KV.DEL")
        if let version {
            command.words += ["CONTEXT", version.token]
            command.assignment?.replaced = version.values
        }
        // A put goes to one owner first, and a record has at most 16 siblings.
        return command.with(\.level, .needsEveryReplica).with(\.refusal, "TOOLARGE")
    }
}
