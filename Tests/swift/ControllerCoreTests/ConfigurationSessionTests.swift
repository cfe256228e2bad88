// Sessions of `kvctl config set`, drawn from the table of settings: one that is added is drawn from then on.

import KVBase
import TestKit
import Testing

@testable import ControllerCore

/// A text, and the value that it stands for; nil when it must be refused.
private struct DrawnValue {
    var text: String
    var value: UInt64?

    init(_ form: RuntimeSetting.Form, _ random: inout SeededRandom) {
        switch form {
        case .mode:
            let mode = random.pick(RuleMode.allCases)
            (text, value) = (mode.rawValue, RuntimeSetting.ordinal(mode))
        case .toggle:
            let isOn = random.chance(1, in: 2)
            (text, value) = (isOn ? "on" : "off", isOn ? 1 : 0)
        case .name:
            (text, value) = random.pick([("auto", 0), ("prod-1", 1), ("", nil), ("a b", nil)])
            return
        case .count(let range):
            let number = random.around(range)
            (text, value) = (String(number), range.contains(number) ? number : nil)
        case .bytes(let range):
            let number = random.around(range)
            text = random.write(
                number,
                in: [("", 1), ("B", 1), ("KiB", 1 << 10), ("MiB", 1 << 20), ("TiB", 1 << 40)])
            value = range.contains(number) ? number : nil
        case .duration(let range):
            // In whole milliseconds: nobody can write less.
            let number =
                random.around(
                    range.lowerBound.count / 1_000_000...range.upperBound.count / 1_000_000)
                * 1_000_000
            text = random.write(
                number, in: [("ms", 1_000_000), ("s", 1_000_000_000), ("h", 3_600_000_000_000)])
            value = range.contains(Nanoseconds(number)) ? number : nil
        }
        if random.chance(1, in: 6) {
            (text, value) = (random.pick(["", "many", "-1", "1.5"]), nil)
        }
    }
}

@Suite(.simulation) struct ConfigurationSessionTests {
    @Test func whatIsSetHoldsAndNothingElseChanges() throws {
        var wasSet: Set<String> = []
        for seed in 1...5 as ClosedRange<UInt64> {
            var random = SeededRandom(seed: seed)
            let bench = try ControllerBench()
            var model = values(bench.controller)
            // Each of them a dozen times, in any order.
            let settings = (0..<12).flatMap { _ in RuntimeSetting.allCases }
            for (number, setting) in settings.shuffled(using: &random).enumerated() {
                let drawn = DrawnValue(setting.form, &random)
                let isDefault = random.chance(1, in: 8)
                let text = isDefault ? "default" : drawn.text
                let value =
                    isDefault ? setting.defaultValue(bench.controller.settings) : drawn.value
                let step: Comment = "seed \(seed): \(setting.name) = \(text)"
                let request = RequestID(UInt64(number))
                let effects = bench.step(
                    .operationRequest(request, .configure(name: setting.name, value: text)))
                if let error = try #require(answer(effects, request), step) {
                    #expect(error.message.contains(setting.name), step)
                    // What is right by itself may not go with another one.
                    #expect(value == nil || goTogether.contains(setting), step)
                } else {
                    model[setting.name] = try setting.write(#require(value, step))
                    if case .name = setting.form, !isDefault { model[setting.name] = text }
                    if isDefault, let word = setting.unsetText { model[setting.name] = word }
                    wasSet.insert(setting.name)
                }
                #expect(values(bench.controller) == model, step)
            }
            // The next controller reads what this one has stored.
            let next = try ControllerBench(store: bench.store)
            #expect(values(next.controller) == model, "seed \(seed)")
        }
        #expect(wasSet == Set(RuntimeSetting.allCases.map(\.name)), "the others were only refused")
    }

    private let goTogether: [RuntimeSetting] = [.splitBytes, .mergeBytes]

    private func values(_ controller: Controller) -> [String: String] {
        Dictionary(uniqueKeysWithValues: controller.configuration.map { ($0.name, $0.value) })
    }

    /// Why it was refused, nil for done; nil when there is no answer.
    private func answer(_ effects: [ControllerEffect], _ request: RequestID) -> DatabaseError?? {
        for case .operationResponse(request, let result) in effects {
            switch result {
            case .success: return .some(nil)
            case .failure(let error): return error
            }
        }
        return nil
    }
}
