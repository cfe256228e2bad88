// `config`: settings of the control plane that change while it runs.

import ControllerCore
import DeployCore
import OperatorClient
import SettingsCore

/// Reads and changes runtime settings.
enum SettingCommands {
    static let commands: [Command] = [
        Command(
            path: ["config", "list"],
            summary: "list runtime settings; * marks non-default values",
            examples: ["config list --dir /tmp/rk", "config list --dir /tmp/rk -o json"],
            run: Command.showing(API.ListSettings()) { SettingReport.lines($0.settings, $1) }),
        Command(
            path: ["config", "get"], summary: "print the value of a setting",
            positionals: [Positional(name: "NAME", kind: .setting)],
            examples: ["config get repair --dir /tmp/rk"], run: getSetting),
        Command(
            path: ["config", "set"],
            summary: "change a runtime setting, immediately and persistently",
            positionals: [
                Positional(name: "NAME", kind: .setting), Positional(name: "VALUE"),
            ],
            examples: ["config set repair propose --dir /tmp/rk"], run: setSetting),
    ]

    private static func getSetting(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let name = RuntimeSettingAliases.canonicalName(invocation.positionals[0])
        let (setting, text) = try find(name, Cluster(invocation))
        return invocation.output.print(
            setting.json, line: text.shown(setting.value, isDefault: setting.isDefault))
    }

    private static func setSetting(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let name = RuntimeSettingAliases.canonicalName(invocation.positionals[0])
        let typed = invocation.positionals[1]
        let value = name == "copy.rate" ? SizeText.withoutPerSecond(typed) : typed
        let cluster = try Cluster(invocation)
        let (before, text) = try find(name, cluster)
        if let warning = text.warning(value) { invocation.warn(warning) }
        try cluster.call(API.SetSetting(name: name, value: text.request(value)))
        let setting = try find(name, cluster).setting
        let change = text.change(
            from: (before.value, before.isDefault), to: (setting.value, setting.isDefault))
        return invocation.output.print(setting.json, line: "\(name) = \(change)")
    }

    private static func find(_ name: String, _ cluster: Cluster) throws(Failure) -> (
        setting: APIReply<SettingView>, text: RuntimeSettingText
    ) {
        let settings = try cluster.call(API.ListSettings()).elements(\.settings, "settings")
        let names = settings.map(\.body.name)
        guard let setting = settings.first(where: { $0.name == name }) else {
            throw Failure(
                .refused,
                SettingsCatalog.whereToSet(name)
                    ?? "there is no setting \(name)" + Suggestion.text(for: name, in: names)
                    + "\nsee: kvctl config list")
        }
        return (setting, RuntimeSettingText(name: name))
    }
}

enum SettingReport {
    static func lines(_ settings: [SettingView], _ palette: Palette) -> [String] {
        palette.table(settings, ["SETTING", "VALUE", "DEFAULT", "MEANING"]) { setting in
            let text = RuntimeSettingText(name: setting.name)
            let value = text.shown(setting.value, isDefault: setting.isDefault)
            return [
                setting.name, setting.isDefault ? value : palette.warning(value + " *"),
                text.shown(setting.default, isDefault: true), setting.description,
            ]
        }
    }
}
