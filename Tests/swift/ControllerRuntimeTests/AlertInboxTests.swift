// Notifications from Alertmanager.

import AdminHTTP
import ControllerCore
import KVBase
import Testing

@testable import ControllerRuntime

@Suite struct AlertInboxTests {
    @Test func alertsOfAlertmanagerAreTaken() {
        let inbox = AlertInbox()
        #expect(inbox.receive(Bytes("{}".utf8)).status == 400)
        let notification = """
            {"version":"4","alerts":[{"status":"firing","labels":{"alertname":"KVDiskLow","severity":"warning",
            "instance":"n:1","disk":"0","cluster":"main"},"annotations":{"summary":"disk\\n0 is full"}}]}
            """
        #expect(inbox.receive(Bytes(notification.utf8)).status == 200)
        #expect(
            inbox.drain() == [
                Alert(
                    name: "KVDiskLow (disk 0, instance n:1)", summary: "disk 0 is full",
                    isFiring: true,
                    links: EventLinks(primary: [.init("node", "n:1"), .init("disk", "0")]))
            ])
        #expect(inbox.drain().isEmpty)
    }
}
