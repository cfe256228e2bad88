/// Holds the executors that most connections never need, and creates each when a command first uses it.
///
/// Together the executors take about 2.5 KiB, against about 4 KiB for the rest of an idle connection. They depend only
/// on each other and on the objects that `init` receives, so none of them can call back into its caller.
final class LazyExecutors {
    /// The executors that have been created. A nil executor has never been used, so it has no work in flight.
    struct Existing {
        var pushes: PushWriter?
        var pubSub: PubSubExecutor?
        var scripts: ScriptResolver?
        var programSender: ProgramSender?
        var programs: ProgramExecutor?
        var standalone: StandaloneProgram?
        var evaluator: TransactionEvaluator?
        var databases: DatabaseCommands?
        var exchange: ExchangeExecutor?
        var dividedBlock: DividedBlockExecutor?
    }

    private let connection: Connection
    private let keyspace: Keyspace
    private let transaction: ClientTransaction
    private let pipeline: Pipeline
    private let usage: UsageRecorder
    private let evaluation: EvaluationPolicy
    private let controllerRequests: ControllerRequests
    private let tableWaiter: TableWaiter
    private let sender: OperationSender
    private let droppedTables: DroppedTables
    private let replay: CommandReplay

    @exclusivity(unchecked) private(set) var existing = Existing()

    init(
        _ keyspace: Keyspace, _ transaction: ClientTransaction, _ pipeline: Pipeline,
        _ usage: UsageRecorder, _ evaluation: EvaluationPolicy,
        _ controllerRequests: ControllerRequests, _ tableWaiter: TableWaiter,
        _ sender: OperationSender, _ droppedTables: DroppedTables,
        _ replay: CommandReplay
    ) {
        (connection, self.keyspace, self.transaction) = (pipeline.connection, keyspace, transaction)
        (self.pipeline, self.usage, self.evaluation) = (pipeline, usage, evaluation)
        (self.controllerRequests, self.tableWaiter) = (controllerRequests, tableWaiter)
        (self.sender, self.droppedTables) = (sender, droppedTables)
        self.replay = replay
    }

    /// Makes the executors forget their commands in flight. Call when a command that runs alone is aborted or
    /// restarted.
    func reset() {
        existing.exchange?.reset()
        existing.programs?.reset()
        existing.programSender?.forgetClaim()
        existing.evaluator?.reset()
        existing.standalone?.reset()
    }

    private(set) lazy var scans = ScanExecutor(
        connection, keyspace, pipeline, usage, droppedTables, replay)
    private(set) lazy var transactions = TransactionExecutor(
        keyspace, transaction, pipeline, usage, evaluation, tableWaiter, sender, plans, evaluator,
        databases, dividedBlock)
    private lazy var plans = PlanSender(connection, transaction, pipeline, usage, sender)
    private(set) lazy var pushes: PushWriter = store(
        PushWriter(connection, pipeline), in: &existing.pushes)
    private(set) lazy var pubSub: PubSubExecutor = store(
        PubSubExecutor(connection, transaction, pipeline, pushes), in: &existing.pubSub)
    private(set) lazy var standalone: StandaloneProgram = store(
        StandaloneProgram(pipeline, programSender), in: &existing.standalone)
    private(set) lazy var exchange: ExchangeExecutor = store(
        ExchangeExecutor(
            connection, keyspace, pipeline, tableWaiter, sender, plans, standalone),
        in: &existing.exchange)
    private lazy var scripts: ScriptResolver = store(
        ScriptResolver(connection, keyspace, transaction, pipeline), in: &existing.scripts)
    private lazy var programSender: ProgramSender = store(
        ProgramSender(connection, keyspace, pipeline, usage, evaluation, sender, scripts),
        in: &existing.programSender)
    private lazy var evaluator: TransactionEvaluator = store(
        TransactionEvaluator(
            connection, keyspace, transaction, pipeline, usage, tableWaiter, plans, pubSub,
            programSender),
        in: &existing.evaluator)
    private lazy var dividedBlock: DividedBlockExecutor = store(
        DividedBlockExecutor(connection, transaction, pipeline, sender, plans),
        in: &existing.dividedBlock)

    // These two serve every command of some connections, and `lazy` would add an exclusivity check to each.

    var programs: ProgramExecutor {
        if let programs = existing.programs { return programs }
        let programs = ProgramExecutor(
            connection, keyspace, transaction, pipeline, usage, tableWaiter, replay,
            scripts, programSender,
            evaluator)
        return store(programs, in: &existing.programs)
    }

    var databases: DatabaseCommands {
        if let databases = existing.databases { return databases }
        let databases = DatabaseCommands(
            connection, keyspace, transaction, pipeline, controllerRequests, tableWaiter)
        return store(databases, in: &existing.databases)
    }

    private func store<Executor>(_ executor: Executor, in storage: inout Executor?) -> Executor {
        storage = executor
        return executor
    }
}
