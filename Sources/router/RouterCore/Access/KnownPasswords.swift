import KVBase

/// The passwords that one user has logged in with from one address. These skip the login delay, so a delay by itself
/// tells a guesser at that address that the guess is wrong. Guesses are therefore counted on arrival, and after
/// `guessesMax` of them, known passwords no longer skip the delay.
struct KnownPasswords {
    static let guessesMax = 16
    /// The count of guesses is reset after this long without a guess. A successful login does not reset it.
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
