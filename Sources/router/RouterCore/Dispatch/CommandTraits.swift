// How the router routes and accounts for a command. Derived from the definition of a data command.

import RedisCommands

struct CommandTraits: Sendable {
    /// The component that receives the nodes' responses to a command.
    enum Handler { case collector, scan, exchange, transaction, watch, program }

    /// What a successful response contains.
    enum Payload { case nothing, value, storedValue, updateResponse }

    /// What a read does with a key that is not a string.
    enum TypeRule {
        case accept, treatAsMissing
        case reject
        /// Like `reject`, with an error that advises dropping the table.
        case rejectTable
    }

    var operationClass = OperationClass.other
    var handler = Handler.collector
    /// Whether the command reads or writes records, and so is subject to quotas.
    var usesRecords = false
    /// How the command treats a key that is a hash or a table; nil unless it reads the records of keys.
    var typeRules: (inlineHash: TypeRule, table: TypeRule)?
    var target = DataCommand.Target.keys
    var payload = Payload.nothing
    /// The part of a record that the command reads; nil unless it is a get.
    var projection: Projection?
    /// Whether the command returns stored values, whose size counts against the limits on buffered replies.
    var returnsValues = false
    /// Whether `ReplyCollector` must store state for the reply, such as array elements, that a reply slot cannot hold.
    var needsCollection = false
    /// Whether the command can add a field, and so create its hash.
    var createsHash = false
    /// Whether the command scans a hash. On a table it runs alone on its connection; on an inline hash it need not.
    var scansHash = false
    /// Whether the command takes any number of keys, as MGET does, which `MultiKeyExecutor` may send as one operation.
    var isMultiKey = false
    var isDelete = false

    var readsManyKeys: Bool { isMultiKey && operationClass == .get }
    /// Whether the command deletes whole keys, as DEL does, and so drops any table that it names.
    var deletesKeys: Bool { isDelete && target == .keys }
}

extension CommandTraits {
    init(_ command: DataCommand) {
        self.init(operationClass: .put, usesRecords: true, target: command.target)
        let isOfKeys = target == .keys
        payload = isOfKeys ? .updateResponse : .nothing
        createsHash = command.spec.mayCreate
        switch command.operation {
        case .get(let projection, _):
            operationClass = .get
            self.projection = projection
            returnsValues = true
            payload = isOfKeys || projection == .expiry ? .storedValue : .value
            let rule: TypeRule =
                switch projection {
                case .string: .reject
                case .stringOrMissing: .treatAsMissing
                case .content, .metadata, .expiry: .accept
                }
            if isOfKeys { typeRules = (rule, rule) }
        case .scan:
            operationClass = .list
            handler = .scan
            scansHash = !isOfKeys
        case .put(let ifAbsent, _):
            guard ifAbsent, isOfKeys else { break }
            handler = .exchange
            typeRules = (.accept, .accept)
        case .delete:
            operationClass = .delete
            isDelete = true
        case .update(let kind, _):
            if kind == .getAndDelete { operationClass = .delete }
            returnsValues = kind != .modify
            payload = .updateResponse
        case .copy:
            handler = .exchange
            typeRules = (.accept, .rejectTable)
        }
        isMultiKey = handler == .collector && command.spec.lastKeyPosition == -1
        switch command.reply {
        case .each, .parameterized: needsCollection = true
        case .ok, .count, .one, nil: break
        }
    }
}
