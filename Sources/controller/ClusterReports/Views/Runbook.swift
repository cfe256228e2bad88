// Parses the Markdown runbook of a finding or an alert.

import AdminAPI
import KVBase

public struct Runbook: Sendable {
    typealias Block = RunbookView.Block

    public let code: String
    private(set) var title = ""
    /// The severity that the runbook index lists for this code, such as `warning and critical`. Empty if it lists none.
    public let severity: String
    private(set) var blocks: [Block] = []
    /// The kvctl commands in the runbook's Mitigation section that change the cluster, in order. `place` is the
    /// command's index in `blocks`, and `words` are its arguments. An uppercase placeholder such as `NODE` means the
    /// same object in all of these commands.
    public private(set) var changes: [(place: Int, words: [String])] = []

    public init(_ code: String, page: String, index: String) {
        self.code = code
        let link = Bytes("](\(code).md) (".utf8)
        let list = Bytes(index.utf8)[...]
        let rest = list.firstIndex(ofBytes: link).map { list[($0 + link.count)...] } ?? []
        severity = String(decoding: rest.prefix { $0 != UInt8(ascii: ")") }, as: UTF8.self)
        var section: Substring = ""
        // The info string of the open code fence, such as `console`, or nil outside a code block.
        var fence: Substring?
        var isNew = true
        for line in page.split(separator: "\n", omittingEmptySubsequences: false) {
            let bare = line.drop { $0 == " " }
            if bare.hasPrefix("```") {
                (fence, isNew) = (fence == nil ? bare.dropFirst(3) : nil, true)
            } else if let fence {
                let isCommand =
                    fence.hasPrefix("console") ? bare.hasPrefix("$ ") : bare.hasPrefix("kvctl ")
                if isCommand {
                    let isHere = fence.isEmpty || fence == "console"
                    add(command: bare, isAsked: isHere && section == "Diagnosis")
                    let words = blocks[blocks.count - 1].text.split(separator: " ")
                    if fence == "console changes", section == "Mitigation", words.first == "kvctl" {
                        changes.append((blocks.count - 1, words.dropFirst().map { String($0) }))
                    }
                } else if fence.hasPrefix("console"), !isNew {
                    let before = blocks[blocks.count - 1].example.map { $0 + "\n" } ?? ""
                    blocks[blocks.count - 1].example = before + String(line)
                } else {
                    add(line, as: "code", isNew: isNew)
                }
                isNew = false
            } else if line.hasPrefix("# ") {
                title = String(line.dropFirst(2))
            } else if line.hasPrefix("#") {
                let heading = line.drop { $0 == "#" || $0 == " " }
                if line.hasPrefix("## ") { section = heading }
                add(heading, as: "heading", isNew: true)
            } else {
                if !bare.isEmpty { add(line, as: "text", isNew: isNew) }
                isNew = bare.isEmpty
            }
        }
    }

    private mutating func add(_ line: Substring, as kind: String, isNew: Bool) {
        if !isNew, blocks.last?.kind == kind {
            blocks[blocks.count - 1].text += "\n" + String(line)
        } else {
            blocks.append(Block(kind: kind, text: String(line)))
        }
    }

    private mutating func add(command line: Substring, isAsked: Bool) {
        var (text, comment) = (line.dropFirst(line.hasPrefix("$ ") ? 2 : 0), String?.none)
        if let mark = text.firstRange(of: " # ") {
            (text, comment) = (text[..<mark.lowerBound], String(text[mark.upperBound...]))
        }
        let words = text.split(separator: " ").map { String($0) }
        blocks.append(
            Block(
                kind: "command", text: words.joined(separator: " "), comment: comment,
                words: isAsked && words.first == "kvctl" ? Array(words.dropFirst()) : nil))
    }
}
