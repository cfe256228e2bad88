import DeployCore
import Testing

struct LostHostAdviceTests {
    private func advice(for daemon: String, down: Set<String>) -> String? {
        LostHostAdvice(ApplyModel.topology(hosts: [1, 2, 3, 4]), path: "my shop.yaml", down: down)
            .text(forHostOf: daemon)
    }

    @Test func onlyAHostWithoutALiveDaemonIsLost() {
        let text = advice(for: "node-db4", down: ["node-db4", "router-db4"])
        #expect(text?.contains("kvctl cluster apply 'my shop.yaml' --rejoin db4") == true)
        #expect(advice(for: "node-db4", down: ["node-db4"]) == nil)
        #expect(advice(for: "node-9", down: ["node-9"]) == nil)
    }
}
