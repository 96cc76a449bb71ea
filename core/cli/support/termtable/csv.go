package termtable

import (
	"encoding/csv"
	"io"
	"strings"

	"fleet.example/fleet/core/text/printable"
)

// WriteCSV writes rows as RFC 4180 has them, with LF line ends. Cells can come from machines, so it escapes control
// characters, and keeps a spreadsheet from reading a cell as a formula.
func WriteCSV(w io.Writer, rows [][]string) error {
	out := csv.NewWriter(w)
	for _, row := range rows {
		cells := make([]string, len(row))
		for i, cell := range row {
			cells[i] = escapeFormula(printable.Line(cell))
		}
		if err := out.Write(cells); err != nil {
			return err
		}
	}

	out.Flush()
	return out.Error()
}

// escapeFormula puts an apostrophe before text that starts like a formula. In some languages a spreadsheet splits rows at
// semicolons, so the text after a semicolon counts too.
func escapeFormula(cell string) string {
	parts := strings.Split(cell, ";")
	for i, part := range parts {
		if strings.IndexAny(strings.TrimLeft(part, ` "`), "=+-@") == 0 {
			parts[i] = "'" + part
		}
	}
	return strings.Join(parts, ";")
}
