// Drawn settings of a daemon in all places where they may stand, and what must come of them.

import KVBase
import TestKit

@testable import Configuration

struct SettingsSheet {
    private(set) var file: Bytes = []
    private(set) var environment: [String: String] = [:]
    private(set) var arguments: [String]
    /// What holds if nothing is refused.
    private(set) var values: [String: SettingValue] = [:]
    /// Names of settings with something wrong.
    private(set) var wrong: Set<String> = []
    /// How the messages about them begin.
    private(set) var refusals: Set<String> = []
    /// How warnings must begin: nobody sees that a secret was read as less than its line has.
    private(set) var warnings: [String] = []

    private typealias Entry = (setting: Setting, drawn: DrawnSetting)

    /// `path`: where the file will be.
    init(
        _ loader: SettingsLoader, mayBeWrong: Bool, path: String, _ random: inout SeededRandom
    ) {
        arguments = [loader.program, "--config", path]
        func draw(one part: UInt64, in whole: UInt64) -> [Entry] {
            loader.settings.compactMap { setting in
                guard random.chance(part, in: whole) || setting.isRequired && part > 1 else {
                    return nil
                }
                while true {
                    var drawn = DrawnSetting(setting.kind, &random)
                    if setting.isSecret, drawn.text.isEmpty { drawn.value = nil }
                    let isMissing = setting.isRequired && drawn.value == .list([])
                    if !isMissing, mayBeWrong || drawn.value != nil { return (setting, drawn) }
                }
            }
        }
        // Many random settings are hardly ever valid together, so some sheets have few.
        let isSparse = !mayBeWrong && random.chance(1, in: 3)
        write(draw(one: 3, in: isSparse ? 60 : 10), path, &random)
        if isSparse { return }
        // The later ones override; what is wrong is told wherever it stands.
        for (setting, drawn) in draw(one: 1, in: 12) {
            let variable = setting.variable(program: loader.program)
            environment[variable] = drawn.text
            take(drawn, setting, from: variable)
        }
        for (setting, drawn) in draw(one: 1, in: 12) {
            arguments.append("\(setting.flag)=\(drawn.text)")
            take(drawn, setting, from: setting.flag)
        }
    }

    private mutating func take(_ drawn: DrawnSetting, _ setting: Setting, from origin: String) {
        if let value = drawn.value {
            values[setting.name] = value
        } else {
            wrong.insert(setting.name)
            refusals.insert("\(origin): \(setting.name)")
        }
    }

    private mutating func write(
        _ entries: [Entry], _ path: String, _ random: inout SeededRandom
    ) {
        var lines = ["# drawn"]
        func add(_ entry: Entry, as key: String) {
            var text = entry.drawn.text
            if !entry.setting.isList, random.chance(1, in: 4) { text = "\"\(text)\"" }
            if random.chance(1, in: 6) {
                text += random.pick(["  # as asked", "\t# as asked", " ; as asked", " ;asked"])
                if entry.setting.isSecret {
                    warnings.append("\(path):\(lines.count + 1): \(entry.setting.name)")
                }
            }
            let written = random.pick([key, "  " + key, key.uppercased()])
            // What is copied from a page has spaces that do not break.
            let separator = random.pick(["=", " = ", ": ", "\t=\t", " =\u{A0}"])
            lines.append(written + separator + text)
            take(entry.drawn, entry.setting, from: "\(path):\(lines.count)")
        }
        // Above all sections a name stands in full.
        let isAbove = entries.map {
            $0.setting.spellings[0].section.isEmpty || random.chance(1, in: 4)
        }
        for (entry, isAbove) in zip(entries, isAbove) where isAbove {
            add(entry, as: entry.setting.name)
        }
        let others = zip(entries, isAbove).filter { !$0.1 }.map(\.0)
        for (section, entries) in Dictionary(grouping: others, by: \.setting.spellings[0].section)
            .sorted(by: {
                $0.key < $1.key
            })
        {
            lines.append(random.pick(["[\(section)]", "", "; \(section)"]))
            if lines.last != "[\(section)]" { lines.append("[ \(section) ]  # here") }
            for entry in entries {
                add(entry, as: random.pick([entry.setting.spellings[0].key, entry.setting.name]))
            }
        }
        let text = lines.joined(separator: random.pick(["\n", "\r\n", "\r"]))
        file = Self.saved(text, &random)
    }

    /// In one of the codes that editors offer.
    private static func saved(_ text: String, _ random: inout SeededRandom) -> Bytes {
        let marked = "\u{FEFF}" + text
        switch random.below(6) {
        case 0: return Bytes(marked.utf8)
        case 1: return marked.utf16.flatMap { [UInt8($0 & 0xFF), UInt8($0 >> 8)] }
        case 2: return marked.utf16.flatMap { [UInt8($0 >> 8), UInt8($0 & 0xFF)] }
        default: return Bytes(text.utf8)
        }
    }
}
