// Warnings that an export collects. They are part of its checkpoint, so they cover the whole file.

import RecordFiles

struct ExportWarnings: Codable {
    private var formulas = 0
    private var firstFormulaKey = ""

    mutating func checkFormulas(in records: [FileRecord], _ writer: RecordFileWriter) {
        let found = writer.formulas(in: records)
        if formulas == 0, let first = found.first {
            firstFormulaKey = TextTable.shortened(PrintedKey.escaped(first.key))
        }
        formulas += found.count
    }

    var sentences: [String] {
        var sentences: [String] = []
        if formulas > 0 {
            sentences.append(
                "records that a spreadsheet would run as a formula: \(formulas), first at key"
                    + " '\(firstFormulaKey)'; --spreadsheet writes them as text")
        }
        return sentences
    }
}
