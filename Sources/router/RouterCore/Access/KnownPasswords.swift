import KVBase

/// The passwords that one user has logged in with from one address, which skip the login delay. A delay thus tells a
/// guesser at that address "wrong", so guesses count on arrival, and too many of them suspend the shortcut.
struct KnownPasswords {
    static let guessesMax = 16
    /// Guesses are forgotten after this long without one. A successful login does not clear them.
    static let quietPeriod = Nanoseconds.seconds(60)

    private var codes: Set<Bytes> = []
    private var guesses = 0
    private var forgetAt = Instant.origin

    /// Remembers the keyed hash of a correct password. Returns false if it was known already.
    mutating func insert(_ code: Bytes) -> Bool { codes.insert(code).inserted }

    func isSuspended(now: Instant) -> Bool { guesses >= Self.guessesMax && now < forgetAt }

    func skipsDelay(_ code: Bytes, now: Instant) -> Bool {
        codes.contains(code) && !isSuspended(now: now)
    }

    mutating func countAttempt(_ code: Bytes, now: Instant) {
        guard !codes.contains(code) else { return }
        guesses = now < forgetAt ? guesses + 1 : 1
        forgetAt = now + Self.quietPeriod
    }
}
