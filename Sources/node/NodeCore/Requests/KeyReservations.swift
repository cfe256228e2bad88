// Decides when ordinary writes yield to programs, so that neither kind starves.

import KVBase

/// The keys that waiting programs have reserved, since a program cannot run while an ordinary write to one of its keys
/// is unapplied. Like `RequestQueue`, this tracks hash buckets (slots) instead of keys.
public struct KeyReservations: Sendable {
    /// The keys that one program has waited for, in any of its attempts.
    public struct Request: Sendable {
        fileprivate var slots: Set<Int> = []

        public init() {}

        public mutating func add(_ keyHashes: [UInt64]) {
            slots.formUnion(keyHashes.lazy.map(RequestQueue.slot))
        }
    }

    private var reserved: Set<Int> = []
    /// Maps each slot that a logged transaction with a program writes to the log index of the last such transaction.
    /// Ordinary writes to these slots ignore reservations, because a series of such transactions would otherwise block
    /// them forever.
    private var transactionSlots: [Int: LogIndex] = [:]

    public init() {}

    /// Returns whether an ordinary write to the key must wait, because a waiting program has reserved the key's slot.
    public func isReserved(_ keyHash: UInt64) -> Bool {
        guard !reserved.isEmpty else { return false }
        let slot = RequestQueue.slot(keyHash)
        return reserved.contains(slot) && transactionSlots[slot] == nil
    }

    /// Clears the reservations before the waiting programs are retried in order. A program in a transaction is logged
    /// as an ordinary write, and so yields only to earlier programs; no two wait for each other.
    public mutating func beginRound() { reserved = [] }

    /// Reserves the keys of a program that still waits after its attempt.
    public mutating func reserve(_ request: Request) { reserved.formUnion(request.slots) }

    public mutating func didLogTransaction(using keyHashes: [UInt64], in entry: LogIndex) {
        for hash in keyHashes { transactionSlots[RequestQueue.slot(hash)] = entry }
    }

    public mutating func didApply(through applied: LogIndex) {
        guard !transactionSlots.isEmpty else { return }
        transactionSlots = transactionSlots.filter { $0.value > applied }
    }
}
