/// The layer that Package.swift declares for each target in Sources. A target imports from its own layer
/// and from lower ones; the build refuses cycles within a layer.
struct Layers {
    /// The layers, lowest first.
    static let order = ["base", "core", "part", "shell", "program"]

    let declared: [String: String]

    /// Beside the layers: the worlds of simulators, which see cores and below only.
    static let worlds = ["SimulationKit", "ControllerKit", "Scoreboard"]
    /// Test support that runs production shells and parts. Each may import the product, the worlds and those before it.
    static let harnesses = ["StorageKit", "SimulatedHosts", "ClientModel", "ClusterSimulator"]
    /// What tests of several targets need: it sees the base and the toolchain's own modules.
    static let testKit = "TestKit"

    /// Cores that are in the layer `part` because they use these codecs. All other rules for cores apply to them.
    static let protocolCores = [
        "RedisCommands", "LeaderCommands", "RouterCore", "ClusterReports",
    ]
    static let codecs = ["RESP", "WireProtocol", "AdminAPI"]

    func isCore(_ target: String) -> Bool {
        declared[target] == "core" || Self.protocolCores.contains(target)
    }

    /// Whether nothing but the toolchain's pure modules may be used there.
    func isPure(_ target: String) -> Bool {
        declared[target] == "base" || isCore(target) || Self.worlds.contains(target)
    }

    private func height(of target: String) -> Int? {
        declared[target].flatMap { Self.order.firstIndex(of: $0) }
    }

    /// Whether the layers let `target` use `module`, another target of this repository; nil when there is
    /// no such module.
    func allow(_ target: String, toUse module: String) -> Bool? {
        let isTest = target.hasSuffix("Tests")
        let harness = Self.harnesses.firstIndex(of: target)
        if Self.worlds.contains(module) { return target == "kvsim" || isTest || harness != nil }
        if let index = Self.harnesses.firstIndex(of: module) {
            return harness.map { index < $0 } ?? (target == "kvsim" || isTest)
        }
        if module == Self.testKit { return isTest }
        guard let moduleHeight = height(of: module) else { return nil }
        if Self.worlds.contains(target) { return isPure(module) }
        if Self.protocolCores.contains(target) {
            return isPure(module) || Self.codecs.contains(module)
        }
        if target == Self.testKit { return declared[module] == Self.order[0] }
        guard let height = height(of: target) else {
            return isTest || harness != nil || target == "kvsim"
        }
        return moduleHeight <= height
    }
}

/// What single targets and modules are held to.
enum Rules {
    /// Each C module and the one target that imports it.
    static let ownerOfCModule = [
        "CRocksDB": "LSMEngine", "CRocksDBExtras": "LSMEngine", "CLMDB": "BTreeEngine",
        "CLMDBExtras": "BTreeEngine", "CUV": "EventLoop",
        "CSystemd": "SystemdSupport", "CMicroHTTPD": "AdminHTTP", "CISAL": "Checksum",
        "COpenSSL": "Cryptography", "CZlib": "Compression",
        "CRevision": "BuildInfo", "CConsole": "ControllerRuntime", "CZstd": "Compression",
        "CCurl": "HTTPClient", "CPrefetch": "StorageOverlay",
        "CExpat": "ObjectStore", "CYAML": "TopologyFile", "CJansson": "ObjectStore",
        "CGlibcExtras": "ChildProcess", "CLua": "LuaScripts", "CMalloc": "Daemon",
    ]

    /// Modules of the toolchain that programs above the cores may use.
    static let systemModules: Set<String> = ["Glibc", "Synchronization"]
    /// Foundation costs start-up time and memory: only tools and the controller may have it.
    static let foundationModules: Set<String> = ["Foundation", "FoundationEssentials"]
    static let foundationUsers: Set<String> = [
        "OperatorCommands", "AdminAPI", "OperatorClient", "ControllerRuntime", "kvbench",
        Layers.testKit,
        "EtcdMetadata", "ClusterSimulator",
    ]

    /// The views fill in fractional numbers of the admin API, and no decision depends on them. Only a leader computes
    /// with scores, and it logs the results.
    static let mayUseDouble =
        ["ClusterOverview", "OperationViews", "RunbookSteps"].map {
            "Sources/controller/ClusterReports/Views/\($0).swift"
        } + ["Sources/redis/CollectionCore/Score.swift"]

    /// What a core must not contain, as whole words in code: clocks, threads, randomness, floating
    /// point and whatever differs from run to run. The reason stands beside.
    static let forbiddenInCores: [(word: String, why: String)] = [
        ("Date", "time is an argument"),
        ("ContinuousClock", "time is an argument"),
        ("SuspendingClock", "time is an argument"),
        ("clock_gettime", "time is an argument"),
        ("DispatchQueue", "cores have no threads"),
        ("Task", "cores have no tasks"),
        ("actor", "cores have no actors"),
        ("async", "cores do not wait"),
        ("await", "cores do not wait"),
        ("Mutex", "cores have no locks"),
        ("Atomic", "cores have no shared state"),
        ("random", "randomness is a seeded generator that is passed in"),
        ("shuffled", "randomness is a seeded generator that is passed in"),
        ("SystemRandomNumberGenerator", "randomness is a seeded generator that is passed in"),
        ("Hasher", "hash values differ from run to run"),
        ("hashValue", "hash values differ from run to run"),
        ("Float", "floating point rounds differently"),
        ("Double", "floating point rounds differently"),
        ("print", "cores do no I/O"),
    ]
}
