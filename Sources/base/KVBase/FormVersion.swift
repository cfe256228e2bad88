// Versions of the forms of files.

/// A program reads every version of a form up to the newest that it knows, and changes nothing where a later one
/// wrote. All versions have their number, and the checksum over it, in the same places: so a later one is told
/// from damage.
public enum FormVersion {
    /// What a program ends with that finds the version `found` at `place` and knows those up to `known`.
    public static func newer(_ place: String, _ found: Int, known: Int) -> DatabaseError {
        DatabaseError(
            .newer,
            "\(place) was written by a later version, in format \(found); this is"
                + " \(Product.version), which supports formats up to \(known). Install the later"
                + " version. Nothing was changed.")
    }

    /// The same where a file begins with `magic`: six letters and two digits, its version. Nil unless that is a
    /// later version of the form whose newest one that is known begins with `known`.
    public static func newer(
        _ place: String, magic: UInt64, known: UInt64
    ) -> DatabaseError? {
        guard magic << 16 == known << 16, let found = number(magic), let newest = number(known),
            found > newest
        else { return nil }
        return newer(place, found, known: newest)
    }

    private static func number(_ magic: UInt64) -> Int? {
        let digits = [magic >> 48 & 0xFF, magic >> 56].map { Int($0) - 0x30 }
        return digits.allSatisfy { 0...9 ~= $0 } ? digits[0] * 10 + digits[1] : nil
    }
}
