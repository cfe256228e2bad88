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

    @Test func olderControllersApplyTheDefault() {
        let rate = RuntimeSettingText(name: "split.rate", listed: ["split.hot", "split.rate"])
        #expect(rate.shown("2000", isDefault: true) == "2000")
        #expect(rate.request("off") == "off")
    }

    @Test func onlyAChangeOfBehaviorIsReported() {
        let sustain = RuntimeSettingText(name: "split.sustain")
        #expect(sustain.change(from: ("30s", true), to: ("30s", false)) == "30s, set (was unset)")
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
            #expect(listed?.value == "2000" && listed?.isDefault == (value == "off"))
        }
    }
}
