import SettingsCore

/// Formats and parses runtime settings for controllers of any release. Names that this release does
/// not know get no special treatment.
public struct RuntimeSettingText {
    private let setting: RuntimeSetting?
    private let unsetText: String?

    /// `listed` has the names of the controller's settings, if they are known.
    public init(name: String, listed: [String]? = nil) {
        setting = RuntimeSetting.named(RuntimeSettingAliases.canonicalName(name))
        // Earlier controllers apply the listed default. They are recognized by a setting that they lack.
        let addedWithIt: RuntimeSetting = setting == .splitRate ? .balanceBudget : .copyRate
        unsetText = listed?.contains(addedWithIt.name) == false ? nil : setting?.unsetText
    }

    /// What to send for a value that an operator typed. The controller validates it.
    public func request(_ text: String) -> String {
        if text == setting?.unsetText, unsetText == nil { return text }
        return setting?.portable(text) ?? text
    }

    /// Returns the text to display for a listed value. An unset setting may have a word of its own, such as `off`.
    public func shown(_ value: String, isDefault: Bool) -> String {
        isDefault ? unsetText ?? value : value
    }

    /// Describes a change for the operator, as in `10m (was 5m)` or `5m, as before`.
    public func change(
        from old: (value: String, isDefault: Bool), to new: (value: String, isDefault: Bool)
    ) -> String {
        let was = shown(old.value, isDefault: old.isDefault)
        let now = shown(new.value, isDefault: new.isDefault)
        if now != was { return "\(now) (was \(was))" }
        guard old.isDefault != new.isDefault, setting?.dependsOnBeingSet == true else {
            return "\(now), as before"
        }
        return new.isDefault ? "\(now), unset (was set)" : "\(now), set (was unset)"
    }

    /// Returns a warning if the value is a size without a unit, and otherwise nil.
    public func warning(_ text: String) -> String? {
        guard let setting, case .bytes = setting.form else { return nil }
        return SizeText.warning(for: text).map { "\(setting.name): \($0)" }
    }
}
