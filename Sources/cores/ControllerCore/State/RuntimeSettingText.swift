// How kvctl sends and shows the values of runtime settings.

import SettingsCore

/// Works with controllers of any release. Names that this release does not know get no special treatment.
public struct RuntimeSettingText {
    private let setting: RuntimeSetting?

    public init(name: String) {
        setting = RuntimeSetting.named(RuntimeSettingAliases.canonicalName(name))
    }

    /// What to send for a value that an operator typed. The controller validates it.
    public func request(_ text: String) -> String { setting?.portable(text) ?? text }

    /// Nil unless the value is a size without a unit.
    public func warning(_ text: String) -> String? {
        guard let setting, case .bytes = setting.form else { return nil }
        return SizeText.warning(for: text).map { "\(setting.name): \($0)" }
    }
}
