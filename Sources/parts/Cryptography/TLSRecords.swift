// TLS 1.3 once the handshake is done (RFC 8446, sections 4.6, 5 and 6): data, alerts and new keys, as records.
//
// OpenSSL's own records take several times as long when they are small, and most requests and answers are.

import COpenSSL
import KVBase
import RecordCipher

/// Of one `TLSSession`. What each record reads is not checked for exclusive access, which would cost as much as its
/// cipher: nothing is called during such an access.
public final class TLSRecords {
    /// What a record is about: its first byte in a handshake, and behind it the last one of what is sealed.
    enum Kind {
        static let alert: UInt8 = 21
        static let handshake: UInt8 = 22
        static let data: UInt8 = 23
    }

    /// Of AES-GCM no more than 2^24.5 records should be sent under one key (RFC 8446, section 5.5).
    private static let recordsPerKey: UInt64 = 1 << 23
    /// Of what one record carries.
    private static let contentBytesMax = 16 << 10
    /// What a record has beside that: its header, kind and tag.
    private static let overhead = RecordCipher.headerBytes + 1 + RecordCipher.tagBytes
    /// In what comes at once: each costs far more than its bytes do.
    private static let newKeysMax = 64
    /// Of a ticket, as far as its fields allow.
    private static let messageBytesMax = 3 << 16

    let sending: TLSDirection
    private let receiving: TLSDirection
    private let isServer: Bool
    /// A client may have asked for smaller records (RFC 6066, section 4).
    private let sentBytesMax: Int
    /// What has not come whole.
    @exclusivity(unchecked) private var partialRecord: Bytes = []
    @exclusivity(unchecked) private var partialMessage: Bytes = []
    @exclusivity(unchecked) private var newKeys = 0
    /// The other side has asked for a new key, which comes before the next data.
    @exclusivity(unchecked) private var owesKey = false
    /// This side says nothing more, but for `lastWord`: that nothing more comes, or what went wrong.
    @exclusivity(unchecked) private var hasEnded = false
    private var lastWord: Bytes = []
    @exclusivity(unchecked) private var failure: DatabaseError?
    /// The other side said that nothing more comes.
    @exclusivity(unchecked) public private(set) var hasPeerEnded = false

    /// `session`: has done its handshake, and neither read nor written anything behind it.
    init(_ session: OpaquePointer, secrets: (client: Bytes, server: Bytes)) throws(DatabaseError) {
        isServer = SSL_is_server(session) == 1
        sending = try TLSDirection(session, secret: isServer ? secrets.server : secrets.client)
        receiving = try TLSDirection(session, secret: isServer ? secrets.client : secrets.server)
        let asked = SSL_SESSION_get_max_fragment_length(SSL_get_session(session))
        sentBytesMax = (1...4).contains(asked) ? 256 << Int(asked) : Self.contentBytesMax
    }

    // MARK: Sending

    /// What is to be sent for these bytes, before anything that is sealed later.
    public func seal(_ bytes: UnsafeRawBufferPointer) throws(DatabaseError) -> Bytes {
        guard !hasEnded else { throw failure ?? DatabaseError(.unavailable, "TLS takes no more") }
        guard !bytes.isEmpty else { return [] }
        guard isKeyDue else { return seal(bytes, Kind.data) }
        let news = renewKey(ofBoth: !owesKey)
        return news + seal(bytes, Kind.data)
    }

    /// The same without an allocation, at the start of `buffer`. Nil: they do not fit, or the other way is needed for
    /// another reason; nothing was sealed.
    public func seal(
        _ bytes: UnsafeRawBufferPointer, into buffer: UnsafeMutableRawBufferPointer
    ) -> UnsafeRawBufferPointer? {
        let count = sealedCount(of: bytes.count)
        guard !hasEnded, !bytes.isEmpty, !isKeyDue, count <= buffer.count else { return nil }
        seal(bytes, Kind.data, at: buffer.baseAddress!)
        return UnsafeRawBufferPointer(rebasing: buffer[..<count])
    }

    private var isKeyDue: Bool { owesKey || sending.sequence >= Self.recordsPerKey }

    /// The record that says so; what is sealed afterwards has a new key. `ofBoth`: the other side takes one as well.
    func renewKey(ofBoth: Bool) -> Bytes {
        let asks = UInt8(ofBoth ? SSL_KEY_UPDATE_REQUESTED : SSL_KEY_UPDATE_NOT_REQUESTED)
        let news = [UInt8(SSL3_MT_KEY_UPDATE), 0, 0, 1, asks].withUnsafeBytes {
            seal($0, Kind.handshake)
        }
        sending.renewKey()
        owesKey = false
        return news
    }

    func end() { end(level: 1, SSL_AD_CLOSE_NOTIFY) }

    /// The alert that ends this side, once.
    func takeLastWord() -> Bytes {
        defer { lastWord = [] }
        return lastWord
    }

    /// `level`: 1 for what is no error, else 2.
    private func end(level: UInt8, _ alert: Int32) {
        guard !hasEnded else { return }
        hasEnded = true
        lastWord = [level, UInt8(alert)].withUnsafeBytes { seal($0, Kind.alert) }
    }

    func seal(_ content: UnsafeRawBufferPointer, _ kind: UInt8) -> Bytes {
        let count = sealedCount(of: content.count)
        return Bytes(unsafeUninitializedCapacity: count) { buffer, written in
            seal(content, kind, at: buffer.baseAddress!)
            written = count
        }
    }

    /// As many records as it takes, and at least one.
    private func recordCount(of contentBytes: Int) -> Int {
        contentBytes <= sentBytesMax ? 1 : (contentBytes + sentBytesMax - 1) / sentBytesMax
    }

    private func sealedCount(of contentBytes: Int) -> Int {
        contentBytes + recordCount(of: contentBytes) * Self.overhead
    }

    /// `place` has room for `sealedCount`.
    private func seal(
        _ content: UnsafeRawBufferPointer, _ kind: UInt8, at place: UnsafeMutableRawPointer
    ) {
        for number in 0..<recordCount(of: content.count) {
            let piece = content[(number * sentBytesMax)...].prefix(sentBytesMax)
            let record = UnsafeMutableRawBufferPointer(
                start: place + number * (sentBytesMax + Self.overhead),
                count: piece.count + Self.overhead)
            let length = record.count - RecordCipher.headerBytes
            (record[0], record[1], record[2]) = (Kind.data, 3, 3)
            (record[3], record[4]) = (UInt8(length >> 8), UInt8(length & 0xFF))
            UnsafeMutableRawBufferPointer(rebasing: record[RecordCipher.headerBytes...])
                .copyMemory(from: UnsafeRawBufferPointer(rebasing: piece))
            record[RecordCipher.headerBytes + piece.count] = kind
            sending.seal(record)
        }
    }

    // MARK: Receiving

    /// As `TLSSession.receive`. There is nothing to be sent afterwards, unless it throws.
    public func receive(
        _ bytes: UnsafeRawBufferPointer, into buffer: UnsafeMutableRawBufferPointer,
        _ plain: (UnsafeRawBufferPointer) -> Bool
    ) throws(DatabaseError) {
        var rest = bytes
        var filled = 0
        newKeys = 0
        func handOn() -> Bool {
            defer { filled = 0 }
            return filled == 0 || plain(UnsafeRawBufferPointer(rebasing: buffer[..<filled]))
        }
        while case nil = failure, !hasPeerEnded, let count = nextByteCount(in: &rest) {
            if filled + count > buffer.count, !handOn() { return }
            let place = buffer.baseAddress! + filled
            let isApart =
                UnsafeRawPointer(place + count) <= rest.baseAddress!
                || UnsafeRawPointer(place) >= rest.baseAddress! + count
            if partialRecord.isEmpty, count <= rest.count, isApart {
                filled += open(UnsafeRawBufferPointer(rebasing: rest[..<count]), into: place)
                rest = UnsafeRawBufferPointer(rebasing: rest[count...])
            } else if keep(upTo: count, of: &rest) {
                let record = partialRecord
                partialRecord = []
                filled += record.withUnsafeBytes { open($0, into: place) }
            }
        }
        guard handOn() else { return }
        if let failure { throw failure }
    }

    /// Of the record that `rest` begins or goes on with. Nil when nothing more can be done: `rest` is used up, or no record.
    private func nextByteCount(in rest: inout UnsafeRawBufferPointer) -> Int? {
        let (kind, length): (UInt8, Int)
        if partialRecord.isEmpty, rest.count >= RecordCipher.headerBytes {
            (kind, length) = (rest[0], Int(rest[3]) << 8 | Int(rest[4]))
        } else {
            guard !rest.isEmpty, keep(upTo: RecordCipher.headerBytes, of: &rest) else { return nil }
            (kind, length) = (partialRecord[0], Int(partialRecord[3]) << 8 | Int(partialRecord[4]))
        }
        let count = RecordCipher.headerBytes + length
        guard kind == Kind.data, count >= Self.overhead else {
            fail(SSL_AD_UNEXPECTED_MESSAGE, "what came is no record")
            return nil
        }
        // Java and Mbed TLS pad full records too.
        guard length <= Self.contentBytesMax + 256 else {
            fail(SSL_AD_RECORD_OVERFLOW, "a record of \(count) bytes")
            return nil
        }
        return rest.isEmpty ? nil : count
    }

    /// Adds to the record that has not come whole. True when it has that many bytes.
    private func keep(upTo count: Int, of rest: inout UnsafeRawBufferPointer) -> Bool {
        let taken = min(max(0, count - partialRecord.count), rest.count)
        partialRecord.append(contentsOf: rest[..<taken])
        rest = UnsafeRawBufferPointer(rebasing: rest[taken...])
        return partialRecord.count >= count
    }

    /// Returns how many bytes of data it has left at `place`.
    private func open(_ record: UnsafeRawBufferPointer, into place: UnsafeMutableRawPointer) -> Int
    {
        guard receiving.open(record, into: place) else {
            fail(SSL_AD_BAD_RECORD_MAC, "a record is not what the other side sent")
            return 0
        }
        // The sender may hide how long it is with zeros behind the kind.
        let opened = UnsafeRawBufferPointer(start: place, count: record.count - Self.overhead + 1)
        let count = opened.lastIndex { $0 != 0 } ?? 0
        let (kind, content) = (opened[count], UnsafeRawBufferPointer(start: place, count: count))
        switch kind {
        case _ where count > Self.contentBytesMax:
            fail(SSL_AD_RECORD_OVERFLOW, "a record with \(count) bytes")
        case Kind.data where partialMessage.isEmpty: return count
        case Kind.alert where partialMessage.isEmpty && count == 2: hear(alert: Int32(content[1]))
        case Kind.handshake where count > 0: hear(messages: content)
        default: fail(SSL_AD_UNEXPECTED_MESSAGE, "a record of kind \(kind) in this place")
        }
        return 0
    }

    private func hear(alert: Int32) {
        switch alert {
        case SSL_AD_CLOSE_NOTIFY: hasPeerEnded = true
        case SSL_AD_USER_CANCELLED: break
        default:
            let reason = rangekeeper_tls_alert_reason(alert).map { String(cString: $0) }
            (failure, hasEnded) = (.endOfTLS(because: reason ?? "alert \(alert)"), true)
        }
    }

    /// What may come behind the handshake: new keys, and a server's tickets, of which no use is made.
    private func hear(messages: UnsafeRawBufferPointer) {
        partialMessage.append(contentsOf: messages)
        var rest = partialMessage[...]
        while rest.count >= 4, let kind = rest.first {
            let count = 4 + rest.prefix(4).dropFirst().reduce(0) { $0 << 8 | Int($1) }
            let isKey = kind == SSL3_MT_KEY_UPDATE
            // Nothing follows a new key in its record: that would be sealed with the old one.
            let isRight =
                isKey
                ? count == 5 && rest.count <= count && rest.dropFirst(4).allSatisfy { $0 <= 1 }
                : kind == SSL3_MT_NEWSESSION_TICKET && !isServer && count <= Self.messageBytesMax
            guard isRight else {
                return fail(SSL_AD_UNEXPECTED_MESSAGE, "a message of kind \(kind) in this place")
            }
            guard rest.count >= count else { break }
            if isKey {
                newKeys += 1
                guard newKeys <= Self.newKeysMax else {
                    return fail(SSL_AD_UNEXPECTED_MESSAGE, "too many new keys at once")
                }
                receiving.renewKey()
                owesKey = owesKey || rest.last == UInt8(SSL_KEY_UPDATE_REQUESTED)
            }
            rest = rest.dropFirst(count)
        }
        partialMessage = Bytes(rest)
    }

    private func fail(_ alert: Int32, _ reason: String) {
        failure = DatabaseError(.malformed, "no TLS connection: \(reason)")
        end(level: 2, alert)
    }
}

extension DatabaseError {
    /// `reason`: as OpenSSL calls an alert of the other side.
    static func endOfTLS(because reason: String) -> DatabaseError {
        // `sslv3 alert certificate expired`: it names the version that had the alert first.
        let words = reason.split(separator: " ").drop { $0 != "alert" }.dropFirst()
        return DatabaseError(
            .unauthenticated,
            "the other side ends TLS: " + (words.isEmpty ? reason : words.joined(separator: " ")))
    }
}
