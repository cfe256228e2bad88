// Calls that read and change runtime settings.

import SecurityCore

extension API {
    public struct ListSettings: APIRequest {
        public typealias Response = SettingsView
        public static let endpoint = Endpoint(
            "config.list", .viewer, .reads, "List runtime settings")

        public init() {}
    }

    public struct SetSetting: APIRequest {
        public static let endpoint = Endpoint(
            "config.set", .operator, .changes, "Change a runtime setting")

        public var name: String
        public var value: String

        public init(name: String, value: String) {
            self.name = name
            self.value = value
        }
    }
}

public struct SettingsView: Codable, Sendable {
    public var settings: [SettingView]

    public init(settings: [SettingView]) {
        self.settings = settings
    }
}

public struct SettingView: Codable, Sendable {
    public var name: String
    public var value: String
    public var `default`: String
    public var isDefault: Bool
    public var description: String
    /// Describes the values that the setting accepts.
    public var allowed: String

    public init(
        name: String, value: String, default: String, isDefault: Bool, description: String,
        allowed: String
    ) {
        self.name = name
        self.value = value
        self.default = `default`
        self.isDefault = isDefault
        self.description = description
        self.allowed = allowed
    }
}
