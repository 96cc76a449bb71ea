package install

import (
	"bytes"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/join"
	"fleet.example/fleet/core/text/naming"
	"fleet.example/fleet/core/text/textfile"
)

// This file reads the table of fleet approve --from, as spreadsheets save it.

const (
	maxDevicesFile = 4 << 20 // bytes
	maxTitleRows   = 20      // above the header
	maxRowErrors   = 10      // that are reported
)

// deviceRow is a row of the table.
type deviceRow struct {
	lineNumber   int
	serial, name string
	labels       map[string]string
}

// deviceColumnForHeading returns what a heading means: serial, name, label.KEY, or "" for another column.
func deviceColumnForHeading(heading string) string {
	heading = strings.TrimSpace(strings.TrimPrefix(heading, "\ufeff")) // a joined export has a byte order mark of its own
	if column := hostColumnForHeading(heading); strings.HasPrefix(column, "label.") {
		return column
	}
	switch strings.ToLower(strings.Join(strings.FieldsFunc(heading, func(c rune) bool { return strings.ContainsRune(" \u00a0\r\n_-./#", c) }), "")) {
	case "serial", "serialnumber", "serialno", "sn", "servicetag":
		return "serial"
	case "name", "hostname", "devicename", "machinename":
		return "name"
	}
	return ""
}

func isSerialHeading(cell string) bool { return deviceColumnForHeading(cell) == "serial" }

// openDevicesCSV returns a reader that has read the header, and the header. It tries each separator, and skips titles.
func openDevicesCSV(text []byte) (r *csv.Reader, header []string) {
	for _, separator := range ",;\t|" {
		tried := csv.NewReader(bytes.NewReader(text))
		tried.Comma = separator
		tried.FieldsPerRecord = -1
		tried.TrimLeadingSpace = separator != '\t'
		for range maxTitleRows {
			cells, err := tried.Read()
			if err == nil && slices.ContainsFunc(cells, isSerialHeading) && len(cells) > len(header) {
				r, header = tried, cells
				break
			}
		}
	}

	return r, header
}

func readDevices(file string, notef func(string, ...any)) ([]deviceRow, error) {
	text, err := textfile.ReadDecoded(file, maxDevicesFile)
	if err != nil {
		return nil, fault.Usagef("cannot read --from: %w", err)
	}
	devices, err := parseDevices(text, notef)
	if err != nil {
		return nil, fault.Usagef("cannot use %s, so nothing was approved: %w", file, err)
	}
	return devices, nil
}

// bareFormula matches a cell such as ="007", which programs write for Excel, although it is not valid CSV.
var bareFormula = regexp.MustCompile(`(?m)(^|[,;\t|])=("[^"\n]*")`)

// parseDevices returns all rows or none. No two rows have the same serial number or name.
func parseDevices(text []byte, notef func(string, ...any)) ([]deviceRow, error) {
	if bytes.HasPrefix(text, []byte("PK\x03\x04")) {
		return nil, errors.New("the file is a workbook; save it as CSV")
	}

	r, header := openDevicesCSV(bareFormula.ReplaceAll(text, []byte("$1$2")))
	if header == nil {
		return nil, errors.New("the file has no serial column; example header: serial,name,label.role")
	}

	columns, err := deviceColumns(header, notef)
	if err != nil {
		return nil, err
	}

	var devices []deviceRow
	var problems []string
	seen := map[string]int{}
	for len(problems) < maxRowErrors {
		cells, err := r.Read()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return nil, err
		}

		repeatsHeader := slices.EqualFunc(columns, cells, func(column, cell string) bool { return column == deviceColumnForHeading(cell) })
		if first := strings.TrimPrefix(cells[0], "\ufeff"); repeatsHeader || isCommentRow(first, cells[1:]) ||
			strings.TrimSpace(strings.Join(cells, "")) == "" {
			continue
		}

		d, err := parseDevice(columns, cells)
		d.lineNumber, _ = r.FieldPos(0)
		for _, value := range []string{"the serial number " + normalizeSerial(d.serial), "the name " + d.name} {
			if err == nil && seen[value] > 0 {
				err = fmt.Errorf("%s also appears on line %d", value, seen[value])
			}
			seen[value] = d.lineNumber
		}
		if err != nil {
			problems = append(problems, fmt.Sprintf("line %d: %s", d.lineNumber, err))
		}

		devices = append(devices, d)
	}

	switch {
	case len(problems) > 0:
		return nil, errors.New(strings.Join(problems, "; "))
	case len(devices) == 0:
		return nil, errors.New("the file has no rows after the header")
	}

	return devices, nil
}

// isCommentRow reports whether a row is a comment, or Excel's line that names the separator.
func isCommentRow(first string, rest []string) bool {
	isLoneComment := strings.HasPrefix(first, "#") && len(rest) == 0
	return strings.HasPrefix(first, "# ") || strings.HasPrefix(first, "sep=") || isLoneComment
}

func deviceColumns(header []string, notef func(string, ...any)) ([]string, error) {
	columns := make([]string, len(header))
	for i, heading := range header {
		columns[i] = deviceColumnForHeading(heading)
		warnOfLabelColumnTypo(columns[i], notef)
		switch column := columns[i]; {
		case column == "" && strings.TrimSpace(heading) != "":
			notef("ignoring column %q; to use it as a label, name it label.KEY", heading)
		case column != "" && slices.Contains(columns[:i], column):
			return nil, fmt.Errorf("the file has two columns for the %s; rename one of them", column)
		case column == "label."+labelSerial, column == "label."+naming.UnconfirmedLabel:
			return nil, fmt.Errorf("fleet sets the %s itself; rename that column", column)
		}
	}

	return columns, nil
}

// roundedNumber matches a long number that a spreadsheet has rounded to scientific notation, such as 1.23E+11.
var roundedNumber = regexp.MustCompile(`^\d([.,]\d+[Ee]\+?|[Ee]\+)\d+$`)

func parseDevice(columns, cells []string) (deviceRow, error) {
	d := deviceRow{labels: map[string]string{}}
	if slices.ContainsFunc(cells, isSerialHeading) && slices.ContainsFunc(cells, func(cell string) bool { return deviceColumnForHeading(cell) == "name" }) {
		return d, errors.New("unexpected second header; all rows must use the columns of the first")
	}

	for i, cell := range cells {
		switch cell = stripSpreadsheetQuoting(cell); {
		case cell == "":
		case i >= len(columns):
			return d, errors.New("the row has more cells than the header")
		case columns[i] == "serial":
			d.serial = cell
		case columns[i] == "name":
			d.name = cell
		case columns[i] != "":
			d.labels[strings.TrimPrefix(columns[i], "label.")] = cell
		}
	}

	if !slices.Contains(columns, "name") {
		d.name = d.serial
	}

	switch {
	case d.serial == "":
		return d, errors.New("the serial number is missing")
	case roundedNumber.MatchString(d.serial):
		return d, fmt.Errorf("the spreadsheet rounded the serial number to %s; format the column as text, and enter the number again", d.serial)
	case join.SanitizeHardwareText(d.serial) != strings.Join(strings.Fields(d.serial), " "):
		return d, fmt.Errorf("the serial number %+.80q is not ASCII, or is longer than %d characters", d.serial, join.MaxHardwareText)
	case d.name == "":
		return d, errors.New("the name is missing")
	}

	d.serial = join.SanitizeHardwareText(d.serial)
	return d, checkNameAndLabels(d.name, d.labels)
}

// stripSpreadsheetQuoting strips the ="…" or leading apostrophe with which users make a spreadsheet treat a number as text.
func stripSpreadsheetQuoting(cell string) string {
	cell = strings.TrimSpace(cell)
	if inner, isFormula := strings.CutPrefix(cell, `="`); isFormula {
		return strings.TrimSuffix(inner, `"`)
	}
	return strings.TrimPrefix(cell, "'")
}
