/// Builds the errors for files whose format version is too new. A program reads all versions up to its own and never
/// modifies files of a newer one. The version number and its checksum are at fixed offsets, which distinguishes a newer
/// version from corruption.
public enum EncodingVersion {
    /// Returns the `.newer` error for the file `location`, which has format version `found` although this program
    /// supports only versions up to `known`.
    public static func newer(_ location: String, _ found: Int, known: Int) -> DatabaseError {
        DatabaseError(
            .newer,
            "\(location) was written by a later version, in format \(found); this is"
                + " \(Product.version), which supports formats up to \(known). Install the later"
                + " version. Nothing was changed.")
    }

    /// Returns the `.newer` error if the magic number `magic` shows that a later release wrote `location`, and
    /// otherwise nil. A magic number is six letters and a two-digit version; a newer one has the same letters as
    /// `known`, the latest supported one, and a higher version.
    public static func newer(
        _ location: String, magic: UInt64, known: UInt64
    ) -> DatabaseError? {
        guard magic << 16 == known << 16, let found = number(magic), let newest = number(known),
            found > newest
        else { return nil }
        return newer(location, found, known: newest)
    }

    private static func number(_ magic: UInt64) -> Int? {
        let digits = [magic >> 48 & 0xFF, magic >> 56].map { Int($0) - 0x30 }
        return digits.allSatisfy { 0...9 ~= $0 } ? digits[0] * 10 + digits[1] : nil
    }
}
