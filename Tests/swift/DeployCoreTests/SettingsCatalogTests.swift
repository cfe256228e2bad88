// Advice on where a setting belongs.

import DeployCore
import Testing

@Suite struct SettingsCatalogTests {
    @Test func adviceNamesTheDaemonAndThePlaces() throws {
        let advice = try #require(SettingsCatalog.whereToSet("log.checkpoint"))
        #expect(["kvnode", "settings.node", "reload"].allSatisfy { advice.contains($0) })
        #expect(SettingsCatalog.whereToSet("cache")?.contains("restart") == true)
        let secret = try #require(SettingsCatalog.whereToSet("auth.password"))
        #expect(secret.contains("credstore") && !secret.contains("cluster.yaml"))
        #expect(SettingsCatalog.whereToSet("split.rat") == nil)
    }
}
