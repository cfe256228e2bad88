// swift-tools-version: 6.2
import PackageDescription

// Each folder of Sources is a subsystem. The function that declares a target gives its layer, lowest
// first: base, core, part, shell, program. A target imports only from its own layer and lower ones,
// which Tests/swift/ArchitectureTests checks against this file.

let settings: [SwiftSetting] = [
    .swiftLanguageMode(.v6),
    .enableUpcomingFeature("MemberImportVisibility"),
    .enableUpcomingFeature("ExistentialAny"),
    .treatAllWarnings(as: .error),
    // The compiler's checks of its own intermediate code take a tenth of an optimized build, and do
    // not change its output.
    .unsafeFlags(
        ["-Xfrontend", "-disable-llvm-verify", "-Xfrontend", "-sil-verify-none"],
        .when(configuration: .release)),
]

/// Large targets that mostly format text. Their loops over records and shards are in other targets.
let optimizationOfColdCode = [
    "OperatorCommands": "-Onone", "AdminAPI": "-Onone", "ControllerRuntime": "-Osize",
    "ClusterReports": "-Osize",
    "DeployCore": "-Onone", "TopologyFile": "-Onone", "Deployment": "-Onone",
]

func optimization(of target: String) -> [SwiftSetting] {
    optimizationOfColdCode[target].map { [.unsafeFlags([$0], .when(configuration: .release))] }
        ?? []
}

/// Simulations cover days of whole clusters, so a debug build optimizes what they run and keeps its
/// assertions. `make check` turns this off for the sake of incremental builds.
let optimizedWithAssertions: SwiftSetting = .unsafeFlags(
    ["-O", "-Xfrontend", "-assert-config", "-Xfrontend", "Debug"], .when(configuration: .debug))
let simulated: [SwiftSetting] =
    Context.environment["RANGEKEEPER_UNOPTIMIZED"] == nil
    ? settings + [optimizedWithAssertions] : settings

/// Tests see what is internal, of the very programs that users get: one build serves both.
let testable: SwiftSetting = .unsafeFlags(["-enable-testing"], .when(configuration: .release))

/// Programs contain the Swift runtime, so packages ship the very files that were tested. Unlike
/// `--static-swift-stdlib` this changes only the link, and the tests can share the object files. The
/// libraries are those that the static FoundationEssentials needs.
let staticRuntime: LinkerSetting = .unsafeFlags(
    [
        "-static-stdlib", "-l_FoundationCShims", "-l_FoundationCollections",
        "-lswiftSynchronization",
    ],
    .when(configuration: .release))

let package = Package(name: "rangekeeper", cxxLanguageStandard: .cxx17)

typealias Dependencies = [Target.Dependency]
/// Targets with what each of them depends on.
typealias Targets = KeyValuePairs<String, Dependencies>

func system(_ name: String, pkgConfig: String, apt: String) -> Target {
    .systemLibrary(
        name: name, path: "Sources/C/\(name)", pkgConfig: pkgConfig, providers: [.apt([apt])])
}

func name(at path: String) -> String { String(path.split(separator: "/").last!) }

func library(at path: String, _ settings: [SwiftSetting], _ dependencies: Dependencies) -> Target {
    .target(
        name: name(at: path), dependencies: dependencies, path: path,
        swiftSettings: settings + optimization(of: name(at: path)) + [testable])
}

func executable(at path: String, _ dependencies: Dependencies) -> Target {
    .executableTarget(
        name: name(at: path), dependencies: dependencies, path: path,
        swiftSettings: settings + optimization(of: name(at: path)), linkerSettings: [staticRuntime])
}

/// The lowest layer: plain values, without I/O.
func base(_ path: String, _ dependencies: Dependencies) -> Target {
    library(at: "Sources/\(path)", simulated, dependencies)
}

/// Deterministic state machines and policies, without I/O, clocks or threads.
func core(_ path: String, _ dependencies: Dependencies) -> Target {
    library(at: "Sources/\(path)", simulated, dependencies)
}

/// Disk formats, wire formats, API types and engines.
func part(_ path: String, _ dependencies: Dependencies) -> Target {
    library(at: "Sources/\(path)", settings, dependencies)
}

/// Sockets, threads and files, and the runtimes that drive the cores.
func shell(_ path: String, _ dependencies: Dependencies) -> Target {
    library(at: "Sources/\(path)", settings, dependencies)
}

/// The highest layer: entry points of daemons, and tools.
func program(_ path: String, _ dependencies: Dependencies) -> Target {
    executable(at: "Sources/\(path)", dependencies)
}

func testSupport(_ targets: Targets) -> [Target] {
    targets.map { library(at: "Tests/support/\($0)", simulated, $1) }
}

func tests(_ targets: Targets, resources: [Resource]? = nil) -> [Target] {
    targets.map { name, dependencies in
        .testTarget(
            name: name, dependencies: dependencies, path: "Tests/swift/\(name)",
            resources: resources,
            // They do little themselves, and are built in half the time.
            swiftSettings: settings
                + [.unsafeFlags(["-Onone"], .when(configuration: .release))])
    }
}

// One module per system library, each imported by exactly one Swift target.
package.targets += [
    system("CRocksDB", pkgConfig: "rocksdb", apt: "librocksdb-dev"),
    system("CLMDB", pkgConfig: "lmdb", apt: "liblmdb-dev"),
    system("CUV", pkgConfig: "libuv", apt: "libuv1-dev"),
    system("CSystemd", pkgConfig: "libsystemd", apt: "libsystemd-dev"),
    system("CMicroHTTPD", pkgConfig: "libmicrohttpd", apt: "libmicrohttpd-dev"),
    system("CISAL", pkgConfig: "libisal", apt: "libisal-dev"),
    system("COpenSSL", pkgConfig: "openssl", apt: "libssl-dev"),
    system("CZlib", pkgConfig: "zlib", apt: "zlib1g-dev"),
    system("CZstd", pkgConfig: "libzstd", apt: "libzstd-dev"),
    system("CCurl", pkgConfig: "libcurl", apt: "libcurl4-openssl-dev"),
    system("CExpat", pkgConfig: "expat", apt: "libexpat1-dev"),
    system("CJansson", pkgConfig: "jansson", apt: "libjansson-dev"),
    system("CYAML", pkgConfig: "yaml-0.1", apt: "libyaml-dev"),
    .systemLibrary(name: "CGlibcExtras", path: "Sources/C/CGlibcExtras"),
    .systemLibrary(name: "CMalloc", path: "Sources/C/CMalloc"),
]

// Source of this repository: one text, which is written into finished programs; the pages of the console; what
// the engines' interfaces leave out; the sandbox around Lua; and one instruction of the processor.
package.targets += [
    .systemLibrary(name: "CPrefetch", path: "Sources/C/CPrefetch"),
    .target(name: "CRevision", path: "Sources/C/CRevision"),
    .target(name: "CConsole", path: "Sources/C/CConsole"),
    .target(
        name: "CRocksDBExtras", path: "Sources/C/CRocksDBExtras",
        linkerSettings: [.linkedLibrary("rocksdb"), .linkedLibrary("isal")]),
    .target(
        name: "CLMDBExtras", path: "Sources/C/CLMDBExtras",
        linkerSettings: [.linkedLibrary("lmdb")]),
    .target(
        name: "CLua", path: "Sources/C/CLua",
        linkerSettings: ["lua5.1", "lua5.1-cjson", "lua5.1-bitop", "m"].map { .linkedLibrary($0) }),
]

// Types and utilities that every subsystem uses.
package.targets += [
    base("base/KVBase", []),
    part("base/Threads", ["KVBase"]),
    part("base/Checksum", ["KVBase", "CISAL"]),
    part("base/Compression", ["KVBase", "CZstd", "CZlib"]),
    part("base/TextDecoding", ["KVBase"]),
    part("base/BuildInfo", ["KVBase", "CRevision"]),
    part("base/ChildProcess", ["KVBase", "CGlibcExtras"]),
]

// The data model: tables, shards, the cluster map, client operations and values.
package.targets += [
    core("model/ShardCore", ["KVBase", "QuorumCore"]),
    core("model/ValueCore", ["KVBase"]),
]

// The event loop, the protocol between daemons, and HTTP.
package.targets += [
    part(
        "network/WireProtocol",
        ["KVBase", "Checksum", "ReplicationCore", "ShardCore", "SecurityCore"]),
    shell("network/EventLoop", ["KVBase", "Threads", "Cryptography", "CUV"]),
    shell("network/RPC", ["KVBase", "SecurityCore", "Cryptography", "EventLoop", "WireProtocol"]),
    part("network/HTTPClient", ["KVBase", "Threads", "CCurl"]),
    shell("network/AdminHTTP", ["KVBase", "SecurityCore", "EventLoop", "CMicroHTTPD"]),
]

// What all daemons share: settings, logs, metrics and systemd.
package.targets += [
    core("daemon/SettingsCore", ["KVBase"]),
    shell("daemon/Configuration", ["KVBase", "SettingsCore", "TextDecoding"]),
    core("daemon/TelemetryCore", ["KVBase"]),
    shell("daemon/Metrics", ["KVBase", "Threads"]),
    part("daemon/StoreUpgrade", ["KVBase", "ReplicatedLog"]),
    shell("daemon/SystemdSupport", ["KVBase", "Threads", "CSystemd"]),
    shell(
        "daemon/Daemon",
        [
            "KVBase", "BuildInfo", "Threads", "SecurityCore", "Cryptography", "SecurityFiles",
            "Trust", "Compression", "TelemetryCore", "RPC", "WireProtocol", "EventLoop", "Metrics",
            "AdminHTTP", "SystemdSupport", "Configuration", "CMalloc",
        ]),
]

// Storage engines.
package.targets += [
    part("storage/StorageAPI", ["KVBase", "Threads", "Checksum"]),
    part("storage/StorageOverlay", ["KVBase", "Threads", "StorageAPI", "CPrefetch"]),
    part(
        "storage/LSMEngine",
        ["KVBase", "Threads", "StorageAPI", "StorageOverlay", "CRocksDB", "CRocksDBExtras"]),
    part(
        "storage/BTreeEngine",
        ["KVBase", "Threads", "Checksum", "StorageAPI", "StorageOverlay", "CLMDB", "CLMDBExtras"]),
]

// Raft, its log on disk, and quorum replication.
package.targets += [
    core("replication/ReplicationCore", ["KVBase"]),
    core("replication/QuorumCore", ["KVBase"]),
    part(
        "replication/ReplicatedLog",
        ["KVBase", "Threads", "Checksum", "StorageAPI", "ReplicationCore"]),
    shell(
        "replication/WitnessStore",
        ["KVBase", "Threads", "Checksum", "ReplicationCore", "ReplicatedLog", "EventLoop"]),
]

// The Redis protocol and the meaning of its commands, for routers and nodes.
package.targets += [
    part("redis/RESP", ["KVBase"]),
    part(
        "redis/RedisCommands",
        ["KVBase", "SecurityCore", "SettingsCore", "ShardCore", "ValueCore", "RESP"]),
    core("redis/CollectionCore", ["KVBase", "ShardCore", "ValueCore"]),
    part(
        "redis/LeaderCommands",
        [
            "KVBase", "SecurityCore", "ShardCore", "ValueCore", "CollectionCore", "RESP",
            "RedisCommands", "PubSubCore",
        ]),
    part("redis/LuaScripts", ["KVBase", "RESP", "CLua"]),
    core("redis/PubSubCore", ["KVBase", "SecurityCore"]),
]

// Certificates, users and permissions.
package.targets += [
    core("security/SecurityCore", ["KVBase"]),
    part("security/Cryptography", ["KVBase", "SecurityCore", "COpenSSL"]),
    part(
        "security/SecurityFiles",
        ["KVBase", "StorageAPI", "ReplicatedLog", "SecurityCore", "Cryptography", "TextDecoding"]),
    shell(
        "security/Trust",
        [
            "KVBase", "Checksum", "SecurityCore", "Cryptography", "ReplicatedLog", "SecurityFiles",
            "WireProtocol", "EventLoop", "RPC", "Metrics", "Configuration", "SystemdSupport",
            "TextDecoding",
        ]),
]

// Backup and restore of data and metadata.
package.targets += [
    core(
        "backup/BackupCore", ["KVBase", "ReplicationCore", "QuorumCore", "ShardCore", "ValueCore"]),
    core(
        "backup/RestoreCore", ["KVBase", "QuorumCore", "ShardCore", "BackupCore", "ControllerCore"]),
    core("backup/MetadataRecovery", ["KVBase", "ShardCore", "SecurityCore", "ControllerCore"]),
    part(
        "backup/ObjectStore",
        [
            "KVBase", "Threads", "Checksum", "Cryptography", "HTTPClient", "CExpat", "CJansson",
            "ChildProcess", "TextDecoding",
        ]),
    part(
        "backup/DataBackup",
        [
            "KVBase", "ReplicationCore", "QuorumCore", "ShardCore", "BackupCore", "NodeCore",
            "Checksum", "Compression", "Cryptography", "ObjectStore", "ValueCore", "Threads",
            "TextDecoding",
        ]),
    part(
        "backup/MetadataBackup",
        [
            "KVBase", "Checksum", "Compression", "ObjectStore", "ControllerCore", "AdminAPI",
            "DataBackup", "BackupCore", "ShardCore", "MetadataRecovery",
        ]),
]

// kvnode, which stores replicas.
package.targets += [
    core(
        "node/NodeCore",
        [
            "KVBase", "ReplicationCore", "QuorumCore", "ShardCore", "ValueCore", "BackupCore",
            "SecurityCore",
        ]),
    shell(
        "node/NodeRuntime",
        [
            "Checksum", "PubSubCore", "KVBase", "BuildInfo", "Threads", "ReplicationCore",
            "QuorumCore", "ShardCore", "ValueCore", "NodeCore", "StorageAPI", "ReplicatedLog",
            "LSMEngine", "BTreeEngine", "WireProtocol", "EventLoop", "RPC", "Metrics", "Daemon",
            "AdminHTTP", "Configuration", "SystemdSupport", "SecurityCore", "Trust", "BackupCore",
            "ObjectStore", "DataBackup", "TelemetryCore", "CollectionCore", "LeaderCommands",
            "LuaScripts", "Cryptography", "RESP", "WitnessStore", "StoreUpgrade",
        ]),
    program("node/kvnode", ["NodeRuntime"]),
]

// kvrouter, which serves Redis clients.
package.targets += [
    part(
        "router/RouterCore",
        [
            "PubSubCore", "KVBase", "QuorumCore", "ShardCore", "ValueCore", "SecurityCore", "RESP",
            "WireProtocol", "RedisCommands", "CollectionCore", "LeaderCommands",
        ]),
    shell(
        "router/RouterRuntime",
        [
            "KVBase", "BuildInfo", "Threads", "SecurityCore", "Cryptography", "Trust", "QuorumCore",
            "ShardCore", "RouterCore", "WireProtocol", "EventLoop", "RPC", "Metrics", "PubSubCore",
            "Daemon", "TelemetryCore", "AdminHTTP", "Configuration", "SystemdSupport",
        ]),
    program("router/kvrouter", ["RouterRuntime"]),
]

// The controllers' metadata store, embedded or in etcd.
package.targets += [
    core("metadata/MetadataCore", ["KVBase", "ReplicationCore"]),
    part(
        "metadata/MetadataStore",
        [
            "KVBase", "Threads", "Checksum", "StorageAPI", "ReplicationCore", "MetadataCore",
            "ReplicatedLog",
        ]),
    part(
        "metadata/EtcdMetadata",
        ["KVBase", "Threads", "MetadataCore", "MetadataStore", "HTTPClient"]),
]

// kvcontrollerd, the control plane.
package.targets += [
    core("controller/BalanceCore", ["KVBase"]),
    core("controller/LoadHistory", ["KVBase", "ShardCore"]),
    core("controller/GrayFailures", ["KVBase", "ShardCore"]),
    core(
        "controller/ControllerCore",
        [
            "KVBase", "QuorumCore", "ShardCore", "ValueCore", "SecurityCore", "BalanceCore",
            "SettingsCore", "LoadHistory", "GrayFailures",
        ]),
    core("controller/HealthCore", ["KVBase", "TelemetryCore"]),
    core(
        "controller/FleetCore",
        ["KVBase", "ShardCore", "BalanceCore", "ControllerCore", "SettingsCore"]),
    part("controller/AdminAPI", ["KVBase", "SecurityCore"]),
    part(
        "controller/ClusterReports",
        [
            "KVBase", "QuorumCore", "ShardCore", "SecurityCore", "BalanceCore", "ControllerCore",
            "BackupCore", "RestoreCore", "TelemetryCore", "HealthCore", "AdminAPI", "SettingsCore",
            "LoadHistory", "GrayFailures",
        ]),
    shell(
        "controller/ControllerRuntime",
        [
            "KVBase", "BuildInfo", "Threads", "Checksum", "ReplicationCore", "QuorumCore",
            "ShardCore", "ControllerCore", "MetadataCore", "SecurityCore", "Cryptography",
            "Compression", "ReplicatedLog", "MetadataStore", "EtcdMetadata", "ObjectStore",
            "MetadataBackup", "BackupCore", "DataBackup", "WireProtocol", "EventLoop", "RPC",
            "Metrics", "Daemon", "Trust", "AdminHTTP", "Configuration", "SystemdSupport",
            "FleetCore", "OperatorClient", "CConsole", "BalanceCore", "AdminAPI", "RecordFiles",
            "ValueCore", "TelemetryCore", "HealthCore", "RestoreCore", "ClusterReports",
            "CollectionCore", "LoadHistory", "TextDecoding", "WitnessStore", "StoreUpgrade",
        ]),
    program("controller/kvcontrollerd", ["ControllerRuntime"]),
]

// Installation and upgrades from a topology file.
package.targets += [
    core("deploy/DeployCore", ["KVBase", "SettingsCore"]),
    part(
        "deploy/TopologyFile",
        [
            "KVBase", "SettingsCore", "DeployCore", "ObjectStore", "Cryptography", "CYAML",
            "TextDecoding",
        ]),
    shell(
        "deploy/Deployment",
        [
            "KVBase", "Threads", "DeployCore", "TopologyFile", "ChildProcess", "Cryptography",
            "AdminAPI", "OperatorClient", "ObjectStore", "TextDecoding",
        ]),
]

// kvctl and kvbench.
package.targets += [
    part("cli/Quantities", ["KVBase"]),
    part("cli/RecordFiles", ["KVBase", "TextDecoding"]),
    shell(
        "cli/OperatorClient",
        [
            "KVBase", "Threads", "ShardCore", "SecurityCore", "Cryptography", "SecurityFiles",
            "WireProtocol", "RESP", "HTTPClient", "AdminAPI", "TextDecoding",
        ]),
    shell(
        "cli/OperatorCommands",
        [
            "KVBase", "BuildInfo", "Threads", "Checksum", "ReplicationCore", "ShardCore",
            "ControllerCore", "FleetCore", "MetadataCore", "WireProtocol", "RESP", "MetadataStore",
            "EtcdMetadata", "Cryptography", "ObjectStore", "MetadataBackup", "DataBackup",
            "OperatorClient", "SecurityCore", "SecurityFiles", "Compression", "RecordFiles",
            "AdminAPI", "BackupCore", "HealthCore", "SettingsCore", "DeployCore", "TopologyFile",
            "Deployment", "Quantities", "MetadataRecovery", "TextDecoding", "StoreUpgrade",
        ]),
    program("cli/kvctl", ["OperatorCommands"]),
    program(
        "cli/kvbench",
        [
            "KVBase", "BuildInfo", "Threads", "Cryptography", "Compression", "RESP", "EventLoop",
            "Metrics", "SettingsCore", "Quantities",
        ]),
]

// The simulators are not shipped.
package.targets += [
    executable(
        at: "Tests/support/kvsim",
        [
            "KVBase", "ReplicationCore", "ShardCore", "ControllerCore", "FleetCore", "MetadataCore",
            "MetadataStore", "ReplicatedLog", "ObjectStore", "MetadataBackup", "WireProtocol",
            "SimulationKit", "Scoreboard", "ClusterSimulator", "BuildInfo", "EventLoop", "RPC",
            "TelemetryCore",
        ])
]

// What tests share. The simulators' worlds see cores and what is below them, nothing else.
package.targets += testSupport(
    [
        "SimulationKit": [
            "KVBase", "ReplicationCore", "QuorumCore", "ShardCore", "ValueCore", "BackupCore",
            "NodeCore",
        ],
        "ControllerKit": [
            "KVBase", "ReplicationCore", "QuorumCore", "ShardCore", "ValueCore", "SecurityCore",
            "NodeCore", "ControllerCore", "FleetCore",
        ],
        "Scoreboard": [
            "KVBase", "ShardCore", "BalanceCore", "ControllerCore", "FleetCore", "HealthCore",
            "ClusterReports",
        ],
        "ClientModel": ["KVBase"],
        "TestKit": ["KVBase"],
        "StorageKit": ["KVBase", "StorageAPI"],
        "SimulatedHosts": ["KVBase", "Threads", "EventLoop", "SimulationKit"],
        "ClusterSimulator": [
            "ClientModel", "RESP", "BackupCore", "KVBase", "SimulatedHosts", "Configuration",
            "EventLoop", "Metrics", "SystemdSupport", "Daemon", "Trust", "ShardCore", "RouterCore",
            "RouterRuntime", "Threads", "ReplicationCore", "NodeCore", "ReplicatedLog",
            "StorageAPI", "StorageOverlay", "LSMEngine", "BTreeEngine", "NodeRuntime",
            "SimulationKit", "AdminAPI", "ControllerCore", "ControllerRuntime", "MetadataCore",
            "MetadataStore", "RPC", "WireProtocol", "OperatorClient", "ValueCore", "QuorumCore",
        ],
    ])

package.targets += tests(
    ["ReplicationCoreTests": ["KVBase", "ReplicationCore"]],
    resources: [.copy("Scripts")])
package.targets += tests([
    "ArchitectureTests": [],
    "KVBaseTests": ["KVBase", "TestKit"],
    "CollectionCoreTests": ["KVBase", "ValueCore", "CollectionCore"],
    "LeaderCommandsTests": [
        "KVBase", "ValueCore", "CollectionCore", "RESP", "RedisCommands", "LeaderCommands",
    ],
    "ClientModelTests": ["KVBase", "ClientModel"],
    "ThreadsTests": ["KVBase", "Threads"],
    "LuaScriptsTests": ["KVBase", "RESP", "LuaScripts"],
    "SimulatedHostsTests": ["KVBase", "Threads", "EventLoop", "SimulatedHosts"],
    "QuorumCoreTests": ["KVBase", "QuorumCore"],
    "ShardCoreTests": ["KVBase", "QuorumCore", "ShardCore"],
    "ValueCoreTests": ["KVBase", "ValueCore"],
    "PubSubCoreTests": ["KVBase", "PubSubCore"],
    "SecurityCoreTests": ["KVBase", "SecurityCore"],
    "CryptographyTests": ["KVBase", "SecurityCore", "Cryptography"],
    "NodeCoreTests": [
        "KVBase", "ReplicationCore", "QuorumCore", "ShardCore", "ValueCore", "BackupCore",
        "NodeCore",
    ],
    "BackupCoreTests": [
        "KVBase", "ReplicationCore", "QuorumCore", "ShardCore", "BackupCore", "ValueCore",
        "SimulationKit",
    ],
    "RouterCoreTests": [
        "PubSubCore", "KVBase", "QuorumCore", "ShardCore", "ValueCore", "SecurityCore", "NodeCore",
        "RouterCore", "RESP", "WireProtocol", "RedisCommands", "LeaderCommands",
    ],
    "ControllerCoreTests": [
        "KVBase", "ReplicationCore", "QuorumCore", "ShardCore", "ValueCore", "SecurityCore",
        "NodeCore", "ControllerCore", "Cryptography", "ControllerKit", "TestKit", "BalanceCore",
        "FleetCore", "LoadHistory", "GrayFailures", "MetadataRecovery", "SettingsCore",
        "ClusterReports",
    ],
    "TelemetryCoreTests": ["KVBase", "TelemetryCore"],
    "HealthCoreTests": ["KVBase", "TelemetryCore", "HealthCore"],
    "DeployCoreTests": ["KVBase", "DeployCore", "TopologyFile", "TestKit"],
    "DeploymentTests": [
        "KVBase", "AdminAPI", "DeployCore", "Deployment", "ObjectStore", "TestKit",
    ],
    "BalanceCoreTests": ["KVBase", "BalanceCore"],
    "GrayFailuresTests": ["KVBase", "ShardCore", "GrayFailures"],
    "ScoreboardTests": ["KVBase", "Scoreboard"],
    "FleetCoreTests": ["KVBase", "ShardCore", "ControllerCore", "FleetCore", "TestKit"],
    "ReplicatedLogTests": ["KVBase", "Checksum", "ReplicationCore", "ReplicatedLog", "TestKit"],
    "StorageTests": [
        "KVBase", "Threads", "Checksum", "StorageAPI", "StorageOverlay", "LSMEngine", "BTreeEngine",
        "TestKit", "StorageKit",
    ],
    "WireProtocolTests": ["KVBase", "ReplicationCore", "ShardCore", "WireProtocol"],
    "RESPTests": ["KVBase", "RESP"],
    "RedisCommandsTests": [
        "KVBase", "ShardCore", "ValueCore", "CollectionCore", "RESP", "RedisCommands",
        "LeaderCommands",
    ],
    "CompressionTests": ["KVBase", "Compression"],
    "TextDecodingTests": ["KVBase", "TextDecoding"],
    "RecordFilesTests": ["KVBase", "RecordFiles", "TestKit"],
    "MetadataStoreTests": [
        "KVBase", "Checksum", "ReplicationCore", "MetadataCore", "ReplicatedLog", "MetadataStore",
        "HTTPClient", "EtcdMetadata", "ControllerCore", "Cryptography", "TestKit",
    ],
    "StoreUpgradeTests": ["KVBase", "ReplicatedLog", "StoreUpgrade", "TestKit"],
    "HTTPClientTests": ["KVBase", "HTTPClient", "TestKit"],
    "MetadataBackupTests": [
        "KVBase", "HTTPClient", "Checksum", "ObjectStore", "MetadataBackup", "DataBackup",
        "TestKit",
    ],
    "DataBackupTests": [
        "QuorumCore",
        "KVBase", "ReplicationCore", "ShardCore", "BackupCore", "ObjectStore", "DataBackup",
    ],
    "NodeRuntimeTests": [
        "KVBase", "Threads", "ReplicationCore", "QuorumCore", "ShardCore", "ValueCore",
        "BackupCore", "NodeCore", "StorageAPI", "LSMEngine", "ObjectStore", "DataBackup",
        "WireProtocol", "EventLoop", "Metrics", "SystemdSupport", "NodeRuntime", "TestKit",
        "StorageKit", "LeaderCommands", "RESP", "TelemetryCore",
        "Configuration", "Daemon", "RPC", "ReplicatedLog",
    ],
    "RouterRuntimeTests": [
        "KVBase", "SecurityCore", "Cryptography", "RouterCore", "EventLoop", "RouterRuntime",
        "ShardCore",
    ],
    "ControllerRuntimeTests": [
        "KVBase", "Threads", "Checksum", "ReplicatedLog", "EventLoop", "Metrics", "SystemdSupport",
        "ObjectStore",
        "MetadataBackup", "WireProtocol", "RPC", "ReplicationCore", "MetadataCore",
        "MetadataStore", "ShardCore", "ControllerCore", "AdminHTTP", "BackupCore", "DataBackup",
        "SecurityCore", "ControllerRuntime", "TestKit", "BalanceCore", "AdminAPI", "OperatorClient",
        "TelemetryCore", "HealthCore", "ClusterReports", "CollectionCore", "RecordFiles",
        "ValueCore", "Cryptography", "Trust", "LoadHistory",
    ],
    "RestoreCoreTests": [
        "KVBase", "ReplicationCore", "QuorumCore", "ShardCore", "BackupCore", "ControllerCore",
        "RestoreCore", "TestKit", "SimulationKit",
    ],
    "ClusterReportsTests": [
        "KVBase", "ShardCore", "BalanceCore", "ControllerCore", "TelemetryCore", "HealthCore",
        "BackupCore", "AdminAPI", "ClusterReports", "ControllerKit", "TestKit", "GrayFailures",
    ],
    "ShellTests": [
        "KVBase", "Threads", "SecurityCore", "Cryptography", "EventLoop", "Metrics", "AdminHTTP",
        "SystemdSupport", "Configuration", "Daemon", "RPC", "WireProtocol", "SecurityFiles",
        "OperatorClient", "TestKit", "AdminAPI", "TelemetryCore",
    ],
    "SettingsTests": [
        "KVBase", "Configuration", "Daemon", "NodeRuntime", "RouterRuntime", "ControllerRuntime",
        "Trust", "SettingsCore", "TestKit",
    ],
    "TrustTests": [
        "KVBase", "Checksum", "SecurityCore", "Cryptography", "ReplicatedLog", "SecurityFiles",
        "WireProtocol", "EventLoop", "RPC", "SystemdSupport", "Trust", "TestKit",
    ],
    "CommandLineTests": [
        "KVBase", "RESP", "TestKit", "Configuration", "Daemon", "ControllerCore",
        "ControllerRuntime", "NodeRuntime", "RouterRuntime", "AdminAPI", "OperatorClient",
        "OperatorCommands", "Quantities",
    ],
    "ClusterSimulatorTests": [
        "Threads", "EventLoop", "QuorumCore", "RPC", "RouterRuntime",
        "KVBase", "ReplicationCore", "ReplicatedLog", "NodeRuntime", "SimulatedHosts",
        "ClusterSimulator", "TestKit", "NodeCore", "RESP", "StorageAPI", "ShardCore", "AdminAPI",
        "ControllerCore", "ControllerRuntime", "MetadataCore",
        "Metrics",
    ],
    "DatabaseTests": [
        "KVBase", "ShardCore", "ControllerCore", "AdminAPI", "RESP", "SimulatedHosts",
        "ClusterSimulator", "Cryptography",
    ],
    "SimulationTests": ["KVBase", "SimulationKit"],
    "ClusterScenarioTests": [
        "KVBase", "ShardCore", "NodeCore", "ControllerCore", "WireProtocol", "RESP", "AdminAPI",
        "EventLoop", "RPC", "SystemdSupport", "SimulatedHosts", "ClusterSimulator",
    ],
])

// SwiftPM builds all targets or one product, and always all tests. RANGEKEEPER_TARGETS, names separated
// by spaces, reduces the package to those targets and their dependencies.
if let selection = Context.environment["RANGEKEEPER_TARGETS"] {
    var pending = selection.split(separator: " ").map(String.init)
    // These tests run the programs without linking them.
    if pending.contains("CommandLineTests") {
        pending += ["kvnode", "kvrouter", "kvcontrollerd", "kvctl", "kvbench"]
    }
    var needed: Set<String> = []
    while let name = pending.popLast() {
        guard let target = package.targets.first(where: { $0.name == name }) else {
            fatalError("RANGEKEEPER_TARGETS: there is no target \(name)")
        }
        guard needed.insert(name).inserted else { continue }
        for case .byNameItem(let dependency, _) in target.dependencies {
            pending.append(dependency)
        }
    }
    package.targets.removeAll { !needed.contains($0.name) }
}
