// The definitions of the pub/sub commands. Channels take the place of keys, so that they are checked like them.

import PubSubCore
import RedisCommands
import SecurityCore

extension CommandID {
    static let publish = CommandTable.find("publish")!
    static let shardPublish = CommandTable.find("spublish")!
}

extension CommandTable {
    /// The pub/sub commands. All but PUBLISH, SPUBLISH and help run alone on their connection, and MULTI refuses them.
    static let pubSubCommands: [CommandDefinition] =
        [
            publish("publish", isSharded: false, "channel"),
            subscribe("subscribe", .channel, "channel"),
            unsubscribe("unsubscribe", .channel, "channel"),
            subscribe("psubscribe", .pattern, "pattern"),
            unsubscribe("punsubscribe", .pattern, "pattern"),
            publish("spublish", isSharded: true, "shardchannel"),
            subscribe("ssubscribe", .shardChannel, "shardchannel"),
            unsubscribe("sunsubscribe", .shardChannel, "shardchannel"),
        ] + container("pubsub", .pubsub, "inspect the subscriptions of the cluster") + [
            listChannels("channels", .channel, "channels"),
            countSubscribers("numsub", .channel, "channel"),
            CommandDefinition(
                name: "pubsub|numpat", arity: 2, group: .pubsub, access: .nothing, isBarrier: true,
                summary: "return the number of distinct subscribed patterns"
            ) { session, _ in session.executors.pubSub.countPatterns() },
            listChannels("shardchannels", .shardChannel, "shard channels"),
            countSubscribers("shardnumsub", .shardChannel, "shardchannel"),
        ]

    private static func publish(_ name: String, isSharded: Bool, _ noun: String)
        -> CommandDefinition
    {
        CommandDefinition(
            name: name, arity: 3, group: .pubsub, access: .names(.write), keyPosition: 1,
            syntax: "\(noun) message",
            summary: "send a message to the subscribers at all routers; returns their number"
        ) { $0.executors.pubSub.publish($1, isSharded: isSharded) }
    }

    private static func subscribe(_ name: String, _ kind: SubscriptionKind, _ noun: String)
        -> CommandDefinition
    {
        let isPattern = kind == .pattern
        return CommandDefinition(
            name: name, arity: -2, group: .pubsub, access: isPattern ? .allNames : .names(.read),
            keyPosition: isPattern ? 0 : 1, lastKeyPosition: isPattern ? nil : -1, isBarrier: true,
            syntax: "\(noun) [\(noun) ...]",
            summary: "receive the messages of \(isPattern ? "matching" : "these") channels"
        ) { $0.executors.pubSub.subscribe($1, kind) }
    }

    private static func unsubscribe(_ name: String, _ kind: SubscriptionKind, _ noun: String)
        -> CommandDefinition
    {
        CommandDefinition(
            name: name, arity: -1, group: .pubsub, access: .nothing, isBarrier: true,
            syntax: "[\(noun) [\(noun) ...]]",
            summary: "end these subscriptions, or all of this kind"
        ) { $0.executors.pubSub.unsubscribe($1, kind) }
    }

    private static func listChannels(_ name: String, _ kind: SubscriptionKind, _ plural: String)
        -> CommandDefinition
    {
        CommandDefinition(
            name: "pubsub|\(name)", arity: -2, group: .pubsub, access: .allNames, isBarrier: true,
            syntax: "[pattern]", summary: "list the \(plural) that have subscribers"
        ) { $0.executors.pubSub.listChannels($1, kind) }
    }

    /// Defines PUBSUB NUMSUB or SHARDNUMSUB. The handler checks the permissions, since the list of channels may be
    /// empty.
    private static func countSubscribers(_ name: String, _ kind: SubscriptionKind, _ noun: String)
        -> CommandDefinition
    {
        CommandDefinition(
            name: "pubsub|\(name)", arity: -2, group: .pubsub, access: .allNames, isBarrier: true,
            syntax: "[\(noun) [\(noun) ...]]", summary: "count the subscribers of each channel"
        ) { $0.executors.pubSub.countSubscribers($1, kind) }
    }
}
