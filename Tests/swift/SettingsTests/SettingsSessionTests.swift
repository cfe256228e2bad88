// Settings of every daemon, drawn from its own table: in a file, in the environment and as flags, in the writings that
// people use. A setting that is added is drawn from then on.

import KVBase
import TestKit
import Testing
import Trust

@testable import Configuration
@testable import ControllerRuntime
@testable import Daemon
@testable import NodeRuntime
@testable import RouterRuntime
@testable import SettingsCore

/// A daemon, and how it takes settings that are right one by one.
struct DaemonSettings: CustomTestStringConvertible, Sendable {
    let loader: SettingsLoader
    let take: @Sendable (Settings) throws(DatabaseError) -> Void

    init(
        _ program: String, _ settings: [Setting],
        take: @escaping @Sendable (Settings) throws(DatabaseError) -> Void
    ) {
        loader = SettingsLoader(
            program: program, version: "1", summary: "", settings: settings + CommonSettings.all)
        self.take = take
    }

    var testDescription: String { loader.program }

    static let all = [
        DaemonSettings("kvnode", NodeMain.settings) { (settings) throws(DatabaseError) in
            _ = try NodeSettings(settings)
        },
        DaemonSettings("kvrouter", RouterMain.settings) { (settings) throws(DatabaseError) in
            _ = try RouterOptions(settings, adminPort: nil)
            _ = try KeyringSettings(ofRouter: settings, listening: [])
        },
        DaemonSettings("kvcontrollerd", ControllerMain.settings) {
            (settings) throws(DatabaseError) in _ = try ControllerServerSettings(settings)
        },
    ]
}

@Suite struct SettingsSessionTests {
    private let directory = TemporaryDirectory()

    @Test(arguments: DaemonSettings.all)
    func whateverIsWrittenIsReadOrRefusedByName(daemon: DaemonSettings) throws {
        var (right, wrong, taken) = (Set<String>(), Set<String>(), 0)
        for seed in 1...300 as ClosedRange<UInt64> {
            var random = SeededRandom(seed: seed)
            // In every third one nothing is wrong.
            let sheet = SettingsSheet(
                daemon.loader, mayBeWrong: seed % 3 > 0, path: directory.path + "/settings.ini",
                &random)
            directory.write("settings.ini", sheet.file)
            let outcome = Result { () throws(ConfigurationError) in
                try daemon.loader.load(arguments: sheet.arguments, environment: sheet.environment)
            }
            switch outcome {
            case .success(.settings(let settings)):
                #expect(sheet.refusals.isEmpty, "seed \(seed)")
                for start in sheet.warnings {
                    let isGiven = settings.warnings.contains { $0.hasPrefix(start) }
                    #expect(isGiven, "seed \(seed): no warning of \(start)")
                }
                for (line, setting) in zip(settings.lines, daemon.loader.settings) {
                    let value = sheet.values[setting.name]?.written(as: setting.kind)
                    guard value != nil || setting.defaultValue == nil else { continue }
                    #expect(
                        line.value == (setting.isSecret && value != nil ? "(secret)" : value),
                        "seed \(seed): \(setting.name)")
                }
                taken += expectTaken(settings, daemon, seed) ? 1 : 0
            case .success: Issue.record("seed \(seed): nobody asked for help")
            case .failure(let error):
                let told = error.messages.map { String($0.prefix { $0 != "=" }.trimmed) }
                #expect(Set(told) == sheet.refusals, "seed \(seed)")
            }
            right.formUnion(sheet.values.keys)
            wrong.formUnion(sheet.wrong)
        }
        let names = daemon.loader.settings.map(\.name)
        #expect(Set(names).subtracting(right).isEmpty, "never drawn right")
        let free = daemon.loader.settings.filter { $0.takesAnything }.map(\.name)
        #expect(Set(names).subtracting(wrong) == Set(free), "never drawn wrong")
        #expect(taken > 0)
    }

    /// Settings that are right one by one may be wrong together: then one of them is named.
    private func expectTaken(_ settings: Settings, _ daemon: DaemonSettings, _ seed: UInt64) -> Bool
    {
        do throws(DatabaseError) {
            try CommonSettings.check(settings)
            try daemon.take(settings)
            return true
        } catch {
            let isNamed = daemon.loader.settings.contains { error.message.contains($0.name) }
            #expect(isNamed, "seed \(seed): \(error.message)")
            return false
        }
    }
}

extension Setting {
    /// No text is wrong.
    fileprivate var takesAnything: Bool {
        switch kind {
        case .string, .list: !isSecret
        default: false
        }
    }
}
