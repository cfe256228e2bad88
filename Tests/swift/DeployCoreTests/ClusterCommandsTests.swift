import DeployCore
import Testing

@Suite struct ClusterCommandsTests {
    @Test func adviceToDestroyNamesTheFile() {
        var topology = Topology(name: "shop", packages: .version("0.5.0"), hosts: [])
        #expect(topology.restoreReset == "kvctl cluster destroy --delete-data")
        topology.commands = ClusterCommands(file: "my shop.yaml", sshFlags: ["--parallel", "2"])
        #expect(
            topology.restoreReset
                == "kvctl cluster destroy 'my shop.yaml' --delete-data --parallel 2")
    }
}
