import Foundation
import Testing

/// The repository that these sources lie in.
enum Repository {
    static let root = URL(filePath: #filePath).deletingLastPathComponent()
        .deletingLastPathComponent().deletingLastPathComponent().deletingLastPathComponent()

    static func read(_ path: String) throws -> String {
        try String(contentsOf: root.appending(path: path), encoding: .utf8)
    }

    static func names(in directory: String) throws -> [String] {
        try FileManager.default.contentsOfDirectory(atPath: root.appending(path: directory).path)
            .filter { !$0.contains(".") }
    }

    static func layers() throws -> Layers {
        let declarations = try read("Package.swift").matches(
            of: /\b(base|core|part|shell|program)\(\s*"\w+\/(\w+)"/)
        let layers = declarations.map { (String($0.2), String($0.1)) }
        return Layers(declared: Dictionary(uniqueKeysWithValues: layers))
    }

    /// All Swift targets, with the directory of each.
    static func targets() throws -> [(name: String, directory: String)] {
        let subsystems = try names(in: "Sources").filter { $0 != "C" }.map { "Sources/\($0)" }
        return try (subsystems + ["Tests/support", "Tests/swift"]).flatMap { parent in
            try names(in: parent).map { ($0, "\(parent)/\($0)") }
        }
    }

    /// The Swift files below a directory.
    static func swiftFiles(below directory: String) -> [String] {
        let base = root.appending(path: directory).path
        let names = FileManager.default.enumerator(atPath: base)?.compactMap { $0 as? String } ?? []
        return names.filter { $0.hasSuffix(".swift") }.sorted().map { "\(directory)/\($0)" }
    }
}

@Suite struct ArchitectureTests {
    @Test func everyTargetIsBuiltAndHasALayer() throws {
        let (manifest, layers) = (try Repository.read("Package.swift"), try Repository.layers())
        for (name, directory) in try Repository.targets() {
            if directory.hasPrefix("Sources/") {
                #expect(layers.declared[name] != nil, "\(directory) has no layer")
            } else {
                #expect(
                    manifest.contains("\"\(name)\": [") || manifest.contains("\"\(directory)\""),
                    "\(directory) is not built")
            }
        }
    }

    @Test func sourcesObeyTheLayersAndTheStyle() throws {
        let layers = try Repository.layers()
        var files = 0
        var complaints: [String] = []
        for (name, directory) in try Repository.targets() {
            for path in Repository.swiftFiles(below: directory) {
                files += 1
                complaints += ArchitectureChecks.complaints(
                    about: try Repository.read(path), path: path, target: name, layers: layers)
            }
        }
        #expect(files > 50, "the sources are read")
        #expect(complaints == [], "\(complaints.joined(separator: "\n"))")
    }

    /// Whoever asks where a replica may go must be able to ask twice.
    @Test func choicesOfTheControllerChangeNothing() throws {
        var readers = 0
        for path in Repository.swiftFiles(below: "Sources/controller/ControllerCore/Placement") {
            let text = try Repository.read(path)
            guard
                text.contains("\nextension ClusterRecords {")
                    || text.contains("let cluster: ClusterRecords")
            else { continue }
            readers += 1
            #expect(SourceText(text).lines(containing: "mutating") == [], "\(path)")
        }
        #expect(readers > 3)
    }

    /// A rule reads a view and returns proposals. With the controller itself it could act, and share state.
    @Test func rulesDoNotExtendTheController() throws {
        let paths = Repository.swiftFiles(below: "Sources/controller/ControllerCore/Rules")
        for path in paths {
            let text = try Repository.read(path)
            for forbidden in [
                "extension Controller ", "extension Controller:", "ControllerEffects", "Outbox",
                "inout ClusterRecords",
            ] {
                #expect(!text.contains(forbidden), "\(path) has \(forbidden)")
            }
        }
        #expect(paths.count > 10)
    }

    /// The controller only connects its parts, so no part may extend it.
    @Test func onlyItsOwnFilesExtendTheController() throws {
        let root = "Sources/controller/ControllerCore"
        let extending = try Repository.swiftFiles(below: root).filter {
            try Repository.read($0).contains(/extension Controller[ :]/)
        }
        #expect(
            extending.sorted() == ["Routing", "Status"].map { "\(root)/Controller+\($0).swift" })
    }

    /// The compiler would prefer a default that names the concrete type to a machine's own generic method.
    @Test func defaultsOfOperationMachinesAreGeneric() throws {
        var count = 0
        for path in Repository.swiftFiles(below: "Sources/controller/ControllerCore") {
            for rest in try Repository.read(path).components(
                separatedBy: "\nextension OperationMachine"
            ).dropFirst() {
                count += 1
                #expect(
                    !rest.components(separatedBy: "\n}\n")[0].contains("ClusterRecords"), "\(path)")
            }
        }
        #expect(count > 0)
    }

    /// The serving path must not depend on which release wrote a store.
    @Test func onlyEntryPointsImportTheStoreUpgrade() throws {
        let importers = try Repository.swiftFiles(below: "Sources").filter { path in
            let text = try Repository.read(path)
            return text.contains("StoreUpgrade")
                && SourceText(text).imports.contains { module, _ in module == "StoreUpgrade" }
        }
        #expect(
            importers.map { URL(filePath: $0).lastPathComponent }.sorted() == [
                "ControllerMain.swift", "MetadataRestoreCommands.swift", "NodeMain.swift",
            ])
    }

    @Test func everyCModuleHasItsOneImporter() throws {
        let modules = try FileManager.default.contentsOfDirectory(
            atPath: Repository.root.appending(path: "Sources/C").path)
        #expect(Set(modules) == Set(Rules.ownerOfCModule.keys))
        // Headers of two libraries in one target need not agree; source of this repository does.
        let libraries = modules.filter { name in
            let map = Repository.root.appending(path: "Sources/C/\(name)/module.modulemap").path
            return FileManager.default.fileExists(atPath: map)
        }
        let owners = libraries.compactMap { Rules.ownerOfCModule[$0] }
        #expect(owners.count > 5)
        // These pairs have no names in common, and a target for each would hold one or two files.
        let shared = Dictionary(grouping: libraries.sorted()) { Rules.ownerOfCModule[$0] }.values
        #expect(
            Set(shared.filter { $0.count > 1 }) == [["CExpat", "CJansson"], ["CZlib", "CZstd"]])
    }
}

/// The canary: a checker that finds nothing in bad sources proves nothing about good ones.
@Suite struct ArchitectureCheckTests {
    private func complaints(_ text: String, target: String) throws -> [String] {
        ArchitectureChecks.complaints(
            about: text, path: "f", target: target, layers: try Repository.layers())
    }

    @Test(arguments: [
        ("import CUV", "RPC", "f:1: only EventLoop may import CUV"),
        ("\nimport Foundation", "EventLoop", "f:2: EventLoop must do without Foundation"),
        ("import Glibc", "NodeCore", "f:1: NodeCore is pure and must do without Glibc"),
        ("import Glibc", "RouterCore", "f:1: RouterCore is pure and must do without Glibc"),
        ("import Threads", "RouterCore", "f:1: the layers do not let RouterCore import Threads"),
        (
            "import Threads", "ClusterReports",
            "f:1: the layers do not let ClusterReports import Threads"
        ),
        (
            "let x: Double", "ClusterReports",
            "f:1: Double in a core: floating point rounds differently"
        ),
        ("import Dispatch", "EventLoop", "f:1: unknown module Dispatch"),
        ("import RESP", "ShardCore", "f:1: the layers do not let ShardCore import RESP"),
        (
            "import LSMEngine", "SimulationKit",
            "f:1: the layers do not let SimulationKit import LSMEngine"
        ),
        (
            "import SimulationKit", "NodeCore",
            "f:1: the layers do not let NodeCore import SimulationKit"
        ),
        ("@testable import RPC", "RESP", "f:1: the layers do not let RESP import RPC"),
        ("import struct RPC.Frame", "RESP", "f:1: the layers do not let RESP import RPC"),
        ("import Testing", "KVBase", "f:1: Testing belongs to tests"),
        (
            "let x: Double = 1", "ShardCore",
            "f:1: Double in a core: floating point rounds differently"
        ),
        ("func f() async {}", "NodeCore", "f:1: async in a core: cores do not wait"),
        (
            "let a = Int.random(in: 0..<2)", "RouterCore",
            "f:1: random in a core: randomness is a seeded generator that is passed in"
        ),
        ("/* a\n */ let d = Date()", "RouterCore", "f:2: Date in a core: time is an argument"),
        (
            "let s = \"\\(\"x\")\"; let d = Date()", "RouterCore",
            "f:1: Date in a core: time is an argument"
        ),
    ])
    func plantedViolationsAreFound(text: String, target: String, expected: String) throws {
        #expect(try complaints(text, target: target) == [expected])
    }

    @Test(arguments: [
        ("import KVBase", "NodeCore"), ("import Synchronization", "EventLoop"),
        ("// uses Double and Date()", "NodeCore"), ("let s = \"Date Double\"", "NodeCore"),
        ("/* async /* await */ actor */ let x = 1", "NodeCore"),
        ("let s = \"\"\"\n  Task {\n  \"\"\"", "NodeCore"), ("let updatedDates = 1", "NodeCore"),
        ("import Foundation", "OperatorCommands"), ("import Foundation", "RPCTests"),
    ])
    func harmlessSourcesPass(text: String, target: String) throws {
        #expect(try complaints(text, target: target) == [])
    }

    @Test func looseEndsAreFound() throws {
        #expect(try complaints("// TO" + "DO later", target: "RPC").count == 1)
    }
}
