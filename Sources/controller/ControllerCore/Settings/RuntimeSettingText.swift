import SettingsCore

/// Formats and parses runtime settings for controllers of this and the previous release. Names that this release does
/// not know get no special treatment.
public struct RuntimeSettingText {
    private let setting: RuntimeSetting?
    private let unsetText: String?

    /// Creates a formatter for the setting `name`.
    public init(name: String) {
        setting = RuntimeSetting.named(RuntimeSettingAliases.canonicalName(name))
        unsetText = setting?.unsetText
    }

    /// Converts a value that an operator typed into the text to send to the controller, which validates it. A reset is
    /// sent as `default`, because release 0.5 does not know `auto` for `split.sustain`.
    public func request(_ text: String) -> String {
        text == unsetText ? "default" : text
    }

    /// Returns the text to display for a value that the controller listed. Controllers before release 0.6 list a number
    /// or mode in place of a default such as `off`.
    public func shown(_ value: String, isDefault: Bool) -> String {
        isDefault ? unsetText ?? value : value
    }

    /// Describes a change for the operator, as in `10m (was 5m)` or `5m, as before`.
    public func change(
        from old: (value: String, isDefault: Bool), to new: (value: String, isDefault: Bool)
    ) -> String {
        let was = shown(old.value, isDefault: old.isDefault)
        let now = shown(new.value, isDefault: new.isDefault)
        return now == was ? "\(now), as before" : "\(now) (was \(was))"
    }

    /// Returns a warning if the value is a size without a unit, and otherwise nil.
    public func warning(_ text: String) -> String? {
        guard let setting, case .bytes = setting.form else { return nil }
        return SizeText.warning(for: text).map { "\(setting.name): \($0)" }
    }
}
