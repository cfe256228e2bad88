// What the router keeps of a transaction that it sends as a program, beside the commands.

import KVBase
import RESP
import RedisCommands
import RouterCore

struct EvaluatedTransaction {
    private struct Message {
        let slot: UInt32
        let channel: Bytes
        let payload: Bytes
        let isSharded: Bool
    }

    /// That of EXEC.
    let slot: UInt32
    let need: EvaluationPolicy.Need
    private var messages: [Message] = []

    init(slot: UInt32, need: EvaluationPolicy.Need) {
        self.slot = slot
        self.need = need
    }

    mutating func publish(_ command: ParsedCommand, _ id: CommandID, slot: UInt32) {
        messages.append(
            Message(
                slot: slot, channel: command.bytes(1), payload: command.bytes(2),
                isSharded: id == .shardPublish))
    }

    /// Call after the commit, so that receivers find its effects.
    func sendMessages(of session: ClientSession) {
        for message in messages {
            session.pubSub.publish(
                message.payload, to: message.channel, isSharded: message.isSharded,
                slot: message.slot)
        }
    }
}
