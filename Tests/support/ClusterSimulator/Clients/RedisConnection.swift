import EventLoop
import KVBase
import RESP
import SimulatedHosts

/// A connection for scripted commands. It does not reconnect or time out.
public final class RedisConnection {
    /// Gets one reply per command, or nil if the connection closed first.
    public typealias Completion = ([RESPReply]?) -> Void

    private let world: World
    private var socket: ClientSocket?
    private var parser = ReplyParser()
    private var replies: [RESPReply] = []
    private var pipelines: [(count: Int, completion: Completion)] = []

    /// The process must be running.
    public init(process: SimulatedProcess, address: SocketAddress) {
        world = process.world
        socket = ClientSocket(process: process, address: address) { [weak self] in
            self?.receive($0)
        } didBreak: { [weak self] in
            self?.close()
        }
    }

    public var isClosed: Bool { socket == nil }

    public func send(_ commands: [[String]], completion: @escaping Completion) {
        send(commands.map { $0.map { Bytes($0.utf8) } }, completion: completion)
    }

    /// Sends the commands at once, without waiting for earlier replies. `completion` runs in a later event.
    public func send(_ commands: [[Bytes]], completion: @escaping Completion) {
        guard let socket, !commands.isEmpty else {
            return world.schedule(after: .zero) { completion(commands.isEmpty ? [] : nil) }
        }
        var bytes = Bytes()
        for command in commands { CommandEncoder.append(command, to: &bytes) }
        pipelines.append((commands.count, completion))
        socket.write(bytes)
    }

    public func close() {
        socket.take()?.close()
        while !pipelines.isEmpty { pipelines.removeFirst().completion(nil) }
    }

    private func receive(_ bytes: UnsafeRawBufferPointer) {
        do {
            parser.append(bytes)
            while let reply = try parser.next() { replies.append(reply) }
        } catch {
            preconditionFailure("the router sent a malformed reply: \(error)")
        }
        while let count = pipelines.first?.count, replies.count >= count {
            let complete = Array(replies[..<count])
            replies.removeFirst(count)
            pipelines.removeFirst().completion(complete)
        }
    }
}
