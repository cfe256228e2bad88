// A client and its socket.

import KVBase
import RESP
import Testing

@testable import RouterCore

final class TestClient: ClientTransport {
    /// Nil once the session has been told of the close.
    var session: ClientSession?
    /// While false, replies stay in the router's write buffer.
    var isReadingReplies = true
    /// Counted as unread, so that tests reach the limits without allocating that much.
    var extraUnreadBytes = 0
    private(set) var isPaused = false
    private var unsent: ArraySlice<UInt8> = []
    private var unread: Bytes = []
    private var parser = ReplyParser()

    var isClosed: Bool { session == nil }
    var canSend: Bool { isOpen && !isPaused && !unsent.isEmpty }

    /// Each command's arguments are separated by spaces.
    func send(_ commands: [String]) {
        var bytes: Bytes = []
        for command in commands {
            CommandEncoder.append(command.utf8.split(separator: 0x20).map(Bytes.init), to: &bytes)
        }
        unsent += bytes
    }

    func send(raw text: String) { unsent += text.utf8 }

    /// The new replies as text. An error is `-` and its code, and a RESP3 push begins with `>`.
    func takeReplies() -> [String] {
        func text(_ reply: RESPReply) -> String {
            if case .error(let message) = reply { return "-" + message.prefix { $0 != " " } }
            var mark = ""
            if case .push = reply { mark = ">" }
            return reply.elements.map { "\(mark)[\($0.map(text).joined(separator: " "))]" } ?? reply
                .text
                ?? "nil"
        }
        var replies: [String] = []
        do {
            while let reply = try parser.next() { replies.append(text(reply)) }
        } catch {
            Issue.record(error)
        }
        return replies
    }

    func deliverInput(atMost byteCount: Int) {
        guard canSend else { return }
        let bytes = unsent.prefix(byteCount)
        unsent.removeFirst(bytes.count)
        bytes.withUnsafeBytes { session?.receive($0, fillsBuffer: false) }
    }

    /// Reads replies and reports a close. Returns whether anything happened.
    func poll() -> Bool {
        guard let session else { return false }
        if isReadingReplies, pendingWriteBytes > 0 {
            writtenBytes += pendingWriteBytes
            unread.withUnsafeBytes { parser.append($0) }
            (unread, extraUnreadBytes) = ([], 0)
            session.transportDidDrain()
            return true
        }
        guard !isOpen, unread.isEmpty else { return false }
        self.session = nil
        session.transportDidClose(reason: nil)
        return true
    }

    // MARK: ClientTransport

    var address = SocketAddress(host: "192.0.2.1", port: 1_000)
    let localAddress: SocketAddress? = nil
    let descriptor: Int32? = nil
    let lacksHandshake = false
    var isProxy = false
    var isLocal = true
    var certificate: (any ClientCertificate)?
    private(set) var isOpen = true
    private(set) var writtenBytes = 0

    var isSecure: Bool { certificate != nil }
    var pendingWriteBytes: Int { unread.count + extraUnreadBytes }

    func write(_ bytes: consuming Bytes) -> Bytes {
        if isOpen { unread += bytes }
        return []
    }

    func pauseReading() { isPaused = true }
    func resumeReading() { isPaused = false }

    func close(after last: consuming Bytes) {
        _ = write(last)
        isOpen = false
    }

    func close() { (isOpen, unread) = (false, []) }
}
