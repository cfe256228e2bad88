import Testing

@testable import ControllerCore
@testable import SettingsCore

@Suite struct RuntimeSettingAliasTests {
    @Test func everyAliasStandsForASettingAndHidesNone() {
        for (alias, name) in RuntimeSettingAliases.aliases {
            #expect(RuntimeSetting.named(name) != nil, "\(name)")
            #expect(RuntimeSetting.named(alias) == nil, "\(alias)")
        }
    }
}
