// `shard split|move|merge`.

import ShardCore

/// Splits, moves and merges shards.
enum ShardCommands {
    private static let copyFlag = Flag.toggle(
        "copy", "copy the records even if the groups share their disks")

    static let commands: [Command] = [
        Command(
            path: ["shard", "split"], summary: "split a shard and move one half",
            details: """
                The shard stays online. By default the split key halves the load, or the data if
                there is little load. Without --shard, the shard that contains --at is split,
                otherwise the busiest, otherwise the largest. Without --to, the controller chooses
                the target group.
                In a key, write backslashes and bytes outside printable ASCII as \\xNN. A hash
                table is split between virtual ranges: --at hash:N
                """,
            positionals: [Positional(name: "TABLE", kind: .table)],
            flags: [
                .option("at", "KEY", "key at which the upper half begins"),
                .option("shard", "ID", "the shard to split"),
                .option(
                    "to", "GROUP|new|none",
                    "target group for one half; new: create a group; none: move nothing"),
                copyFlag,
            ] + OperationLauncher.planFlags,
            examples: [
                "shard split stocks --dir /tmp/rk",
                "shard split stocks --at M --to new --dir /tmp/rk",
                "shard split stocks --at 'user\\x00\\xFF' --to none --dir /tmp/rk",
                "shard split users --at hash:128 --dir /tmp/rk",
                "shard split stocks --shard 3 --dir /tmp/rk",
                "shard split stocks --dry-run -o json --dir /tmp/rk > plan.json",
            ],
            run: split),
        Command(
            path: ["shard", "move"], summary: "move a shard to another group",
            details: """
                The shard stays online. Without --to, the controller chooses the target group.
                """,
            positionals: [Positional(name: "SHARD", kind: .shard)],
            flags: [
                .option("to", "GROUP|new", "target group; new: create a group"), copyFlag,
            ] + OperationLauncher.planFlags,
            examples: [
                "shard move 3 --dir /tmp/rk", "shard move 3 --to 2 --wait --dir /tmp/rk",
                "shard move 3 --to new --dry-run --dir /tmp/rk",
            ],
            run: move),
        Command(
            path: ["shard", "merge"], summary: "merge a shard with its right neighbour",
            details: "A neighbour in another group moves to the shard's group first.",
            positionals: [Positional(name: "SHARD", kind: .shard)],
            flags: [copyFlag] + OperationLauncher.planFlags,
            examples: ["shard merge 3 --dir /tmp/rk", "shard merge 3 --dry-run --dir /tmp/rk"],
            run: merge),
    ]

    private static func split(_ invocation: Invocation) throws(Failure) -> ExitCode {
        var request = API.Split(table: invocation.positionals[0])
        if let key = invocation.string("at") {
            try checkKey(key, invocation)
            request.at = key
            if invocation.strings("at").count > 1 {
                Terminal.say("kvctl: only the last --at is used: one command splits at one key")
            }
        }
        if let shard = invocation.string("shard") {
            request.shard = try invocation.id(shard, "--shard")
        }
        request.to = try target(invocation, words: ["new", "none"])
        request.copy = forcesCopy(invocation)
        return try OperationLauncher(invocation).startOrPlan(request)
    }

    private static func move(_ invocation: Invocation) throws(Failure) -> ExitCode {
        var request = API.Move(shard: try invocation.id(invocation.positionals[0], "SHARD"))
        request.to = try target(invocation, words: ["new"])
        request.copy = forcesCopy(invocation)
        return try OperationLauncher(invocation).startOrPlan(request)
    }

    private static func merge(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let shard = try invocation.id(invocation.positionals[0], "SHARD")
        return try OperationLauncher(invocation).startOrPlan(
            API.Merge(shard: shard, copy: forcesCopy(invocation)))
    }

    /// Returns true if `--copy` was given. Otherwise returns nil, which omits the argument.
    private static func forcesCopy(_ invocation: Invocation) -> Bool? {
        invocation.has("copy") ? true : nil
    }

    /// The value of `--to`, which must be a group ID or one of `words`; nil if it was not given.
    private static func target(
        _ invocation: Invocation, words: [String]
    ) throws(Failure) -> String? {
        guard let text = invocation.string("to") else { return nil }
        try invocation.require(
            words.contains(text) || UInt32(text).map({ $0 > 0 }) == true,
            "--to must be a group ID or \(words.joined(separator: " or ")), not '\(text)'")
        return text
    }

    private static func checkKey(_ text: String, _ invocation: Invocation) throws(Failure) {
        var rest = Array(text.utf8)[...]
        while let byte = rest.popFirst() {
            guard byte == UInt8(ascii: "\\") else { continue }
            let isHexadecimal = rest.dropFirst().prefix(2).allSatisfy {
                Character(Unicode.Scalar($0)).isHexDigit
            }
            guard rest.count >= 3, rest.first == UInt8(ascii: "x"), isHexadecimal else {
                throw invocation.usage(
                    "--at '\(text)': a backslash must be followed by xNN; write a literal backslash as \\x5C"
                )
            }
            rest = rest.dropFirst(3)
        }
    }
}
