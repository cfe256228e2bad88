// Shell completion. Shells run `kvctl __complete WORD...` to complete the last word.

import AdminAPI
import OperatorClient

enum Completion {
    /// Returns the completions of the last of `words`, which is the word being typed.
    static func candidates(for words: [String], _ commands: [Command]) -> [String] {
        guard let last = words.last else { return [] }
        let before = Array(words.dropLast())
        let allowsDash = last.hasPrefix("-") || before.contains("--")
        return all(before, last, commands).filter { word in
            // A name must not turn into a flag, or into several lines of the answer.
            word.hasPrefix(last) && (allowsDash || !word.hasPrefix("-"))
                && TerminalFilter.inline(word) == word
        }
    }

    private static func all(
        _ before: [String], _ last: String, _ commands: [Command]
    ) -> [String] {
        let next = commands.filter {
            $0.path.count > before.count && $0.path.starts(with: before)
        }
        .map { $0.path[before.count] }
        var unique: [String] = []
        for word in next where !unique.contains(word) { unique.append(word) }
        guard let command = Command.named(before, in: commands) else { return unique }
        if let previous = before.last, let flag = command.flag(previous), flag.value != nil {
            return flag.choices
        }
        if last.hasPrefix("-"), !before.contains("--") {
            return (command.flags + Command.globalFlags).map { "--" + $0.name }
        }
        let rest = Array(before.dropFirst(command.path.count))
        let given = positionals(in: rest, of: command)
        guard let argument = command.positional(at: given) else { return [] }
        func live<Request: APIRequest>(_ request: Request, _ names: (Request.Response) -> [String])
            -> [String]
        {
            (try? cluster(namedBy: rest, command)?.call(request)).map { names($0.body) } ?? []
        }
        switch argument.kind {
        case .text: return []
        case .shell: return ["bash", "zsh", "fish"]
        case .table: return live(API.ListTables()) { $0.tables.map(\.name) }
        case .controller: return live(API.ListControllers()) { $0.controllers.map(\.name) }
        case .node: return live(API.ListNodes()) { $0.nodes.map(\.name) }
        case .router: return live(API.Status()) { ($0.routerMembers ?? []).map(\.name) }
        case .group: return live(API.ListGroups()) { $0.groups.map { "\($0.id)" } }
        case .shard: return live(API.ListShards()) { $0.shards.map { "\($0.id)" } }
        case .operation: return live(API.ListOperations()) { $0.operations.map { "\($0.id)" } }
        case .setting: return live(API.ListSettings()) { $0.settings.map(\.name) }
        case .user: return live(API.ListUsers()) { $0.users.map(\.name) }
        case .context: return ((try? Contexts.read()) ?? Contexts()).contexts.keys.sorted()
        case .daemon: return daemons(rest)
        }
    }

    private static func positionals(in words: [String], of command: Command) -> Int {
        var count = 0
        var rest = words[...]
        while let word = rest.popFirst() {
            if !word.hasPrefix("-") {
                count += 1
            } else if let flag = command.flag(word), flag.value != nil {
                _ = rest.popFirst()
            }
        }
        return count
    }

    /// The cluster that the flags in `words` select, with a short timeout so that it cannot block the shell.
    private static func cluster(namedBy words: [String], _ command: Command) -> Cluster? {
        var open = command
        open.positionals = []
        let flags = words.prefix { $0 != "--" }.enumerated().filter { index, word in
            word.hasPrefix("-") || (index > 0 && command.flag(words[index - 1])?.value != nil)
        }.map(\.element)
        let invocation = try? Invocation(open, flags + ["--request-timeout", "500ms"])
        return invocation.flatMap { try? Cluster($0) }
    }

    private static func daemons(_ words: [String]) -> [String] {
        guard let flag = words.firstIndex(of: "--dir"), flag + 1 < words.count,
            let file = try? PlaygroundFile(directory: words[flag + 1])
        else { return [] }
        return file.controllers.map(\.name) + file.nodes.map(\.name) + file.routers.map(\.name)
    }

    static func script(for shell: String) -> String? {
        switch shell {
        case "bash":
            """
            # bash completion of kvctl
            _kvctl() {
                local word=${COMP_WORDS[COMP_CWORD]} candidate
                COMPREPLY=()
                # Bash inserts candidates verbatim. They are escaped for use outside quotes only.
                [[ ${word//\\\\?/} == *[\\'\\"]* ]] && return
                # Without -r, read removes the backslashes of an earlier completion.
                IFS= read word <<< "$word"
                while IFS= read -r candidate; do
                    printf -v candidate %q "$candidate"
                    COMPREPLY+=("$candidate")
                done < <(kvctl __complete "${COMP_WORDS[@]:1:COMP_CWORD-1}" "$word" 2>/dev/null)
            }
            complete -o default -F _kvctl kvctl
            """
        case "zsh":
            """
            #compdef kvctl
            _kvctl() {
                local -a candidates
                candidates=(${(f)"$(kvctl __complete "${(@Q)words[2,CURRENT]}" 2>/dev/null)"})
                if (( ${#candidates} )); then compadd -a candidates; else _files; fi
            }
            if [ "$funcstack[1]" = "_kvctl" ]; then _kvctl; else compdef _kvctl kvctl; fi
            """
        case "fish":
            """
            # fish completion of kvctl
            function __kvctl_complete
                set -l words (commandline -opc)
                set -l last (commandline -ct)
                set -l found (kvctl __complete $words[2..-1] "$last" 2>/dev/null)
                if test (count $found) -gt 0
                    printf '%s\\n' $found
                else
                    __fish_complete_path "$last"
                end
            end
            complete -c kvctl -f -a '(__kvctl_complete)'
            """
        default: nil
        }
    }
}
