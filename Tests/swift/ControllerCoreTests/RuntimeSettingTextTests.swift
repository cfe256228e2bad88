// Settings whose default value does not say what the controller does.

import KVBase
import Testing

@testable import ControllerCore
@testable import ControllerKit

@Suite struct RuntimeSettingTextTests {
    private let unset = (value: "2000", isDefault: true)
    private let explicit = (value: "2000", isDefault: false)

    @Test func anUnsetThresholdReadsOff() {
        let rate = RuntimeSettingText(name: "split.rate")
        #expect(rate.shown("2000", isDefault: true) == "off")
        #expect(rate.change(from: unset, to: explicit) == "2000 (was off)")
        #expect(rate.change(from: explicit, to: unset) == "off (was 2000)")
        #expect(rate.change(from: unset, to: unset) == "off, as before")
        #expect(rate.request("off") == "default")
    }

    @Test func onlyAChangeOfBehaviorIsReported() {
        let sustain = RuntimeSettingText(name: "split.sustain")
        #expect(sustain.change(from: ("30s", true), to: ("30s", false)) == "30s (was auto)")
        let repair = RuntimeSettingText(name: "repair")
        #expect(repair.change(from: ("auto", true), to: ("auto", false)) == "auto, as before")
        #expect(repair.request("off") == "off")
    }

    @Test func offUnsetsTheThreshold() throws {
        let bench = try ControllerBench()
        for (number, value) in ["2000", "off"].enumerated() {
            let request = RequestID(UInt64(number))
            bench.step(.operationRequest(request, .configure(name: "split.rate", value: value)))
            let listed = bench.controller.configuration.first { $0.name == "split.rate" }
            #expect(listed?.value == value && listed?.isDefault == (value == "off"))
        }
    }

    @Test(arguments: [
        ("split.rate", "2000", "off"), ("copy.rate", "16GiB", "off"),
        ("merge.cold", "propose", "own"), ("split.sustain", "30s", "auto"),
    ])
    func eventsAgreeWithReplies(name: String, listedDefault: String, unset: String) throws {
        let bench = try ControllerBench()
        #expect(bench.controller.configuration.first { $0.name == name }?.value == unset)
        let text = RuntimeSettingText(
            name: name)
        #expect(text.shown(listedDefault, isDefault: true) == unset)
        for (number, value) in [listedDefault, unset].enumerated() {
            bench.step(
                .operationRequest(RequestID(UInt64(number)), .configure(name: name, value: value)))
        }
        #expect(
            bench.store.events.suffix(2) == [
                .settingChanged(name: name, from: unset, to: listedDefault, isDefault: false),
                .settingChanged(name: name, from: listedDefault, to: unset, isDefault: true),
            ])
    }
}
