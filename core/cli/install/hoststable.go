package install

import (
	"bytes"
	"cmp"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install"
	"fleet.example/fleet/core/ssh/sshconfig"
	"fleet.example/fleet/core/text/naming"
)

// This file reads hosts from a CSV file with a header, as spreadsheets save it.

// hostColumnForHeading returns what a heading means: host, address, user, port, name, fingerprint, sudo, label.KEY, or ""
// for another column.
func hostColumnForHeading(heading string) string {
	heading = strings.TrimSpace(strings.TrimPrefix(heading, "\ufeff")) // a joined export has a byte order mark of its own
	switch lower := strings.ToLower(heading); {
	case slices.Contains([]string{"host", "hostname"}, lower):
		return "host"
	case slices.Contains([]string{"address", "ip", "ip address"}, lower):
		return "address"
	case slices.Contains([]string{"user", "username", "account"}, lower):
		return "user"
	case slices.Contains([]string{"port", "name", "fingerprint"}, lower):
		return lower
	case lower == "sudo" || lower == "become":
		return "sudo"
	case strings.HasPrefix(lower, "label."):
		return "label." + heading[len("label."):]
	}

	return ""
}

// openHostsCSV returns a reader that has read the header, and the header. It skips titles. It chooses the separator, which
// depends on the language of the spreadsheet. The header is nil if no separator gives a column for the host.
func openHostsCSV(text []byte) (*csv.Reader, []string) {
	for _, separator := range []rune{',', ';', '\t'} {
		r := csv.NewReader(bytes.NewReader(text))
		r.Comma = separator
		r.FieldsPerRecord = -1
		r.Comment = '#'

		for row := 0; row < maxTitleRows; row++ {
			header, err := r.Read()
			if err != nil {
				continue
			}

			if strings.HasPrefix(header[0], "sep=") { // Excel's line that names the separator
				row--
				continue
			}

			// Below a title, one cell is not enough: a list in fleet's own format can have a host named "host".
			hasHost := slices.ContainsFunc(header, func(h string) bool { return hostColumnForHeading(h) == "host" || hostColumnForHeading(h) == "address" })
			if hasHost && (row == 0 || len(header) > 1) {
				return r, header
			}
		}
	}

	return nil, nil
}

// warnOfLabelColumnTypo warns of a heading such as label.fleet.frieze or LABEL.ROLE. Headings ignore case, but the keys of
// labels do not.
func warnOfLabelColumnTypo(column string, notef func(string, ...any)) {
	key, isLabel := strings.CutPrefix(column, "label.")
	if !isLabel {
		return
	}
	naming.WarnOfUnknownLabel(key, notef)
	if key != strings.ToLower(key) {
		notef("warning: the label %s contains capital letters, so -l %[2]s=… will not match it; to fix that, name the column label.%[2]s",
			key, strings.ToLower(key))
	}
}

// isHostsCSV reports whether a hosts file is a CSV table. A file in fleet's own format whose first host is named "host"
// does not count.
func isHostsCSV(file string, text []byte) bool {
	_, header := openHostsCSV(text)
	hasOption := slices.ContainsFunc(header, func(h string) bool { return strings.Contains(h, "=") })
	if len(header) > 1 && !hasOption {
		return true
	}
	return header != nil && strings.HasSuffix(strings.ToLower(file), ".csv")
}

func parseHostsCSV(c *command.Call, base install.Options, text []byte) ([]install.Options, error) {
	r, header := openHostsCSV(text)
	columns := make([]string, len(header))
	for i, heading := range header {
		columns[i] = hostColumnForHeading(heading)
		warnOfLabelColumnTypo(columns[i], c.Notef)
		switch {
		case columns[i] == "" && strings.TrimSpace(heading) != "":
			c.Notef("ignoring column %q; to use it as a label, name it label.KEY", heading)
		case columns[i] != "" && slices.Contains(columns[:i], columns[i]):
			return nil, fault.Usagef("the hosts file has two columns for the %s; rename one of them", columns[i])
		}
	}

	list := newHostList(base)
	for !list.exceedsLimits() {
		cells, err := r.Read()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return nil, fault.Usagef("cannot read the hosts file: %s", err)
		}

		line, _ := r.FieldPos(0)
		where := fmt.Sprintf("line %d", line)
		if strings.HasPrefix(cells[0], "sep=") || sameHeader(columns, cells) {
			continue // two exports were joined
		}

		switch words, err := list.rowAsHostLine(columns, cells); {
		case looksLikeHeader(cells):
			list.addParseError(where, errors.New("unexpected second header; all rows must use the columns of the first line"))
		case err != nil:
			list.addParseError(where, err)
		case words != nil:
			list.addHostLine(where, words, sshconfig.Flags{})
		}
	}

	list.warnOfUnusableNames(c)
	return list.hostsOrError()
}

// sameHeader reports whether a row has the headings of these columns.
func sameHeader(columns, cells []string) bool {
	return slices.EqualFunc(columns, cells, func(column, cell string) bool { return column == hostColumnForHeading(cell) })
}

// looksLikeHeader reports whether a row has the heading for the host, and another heading.
func looksLikeHeader(cells []string) bool {
	headings := map[string]bool{}
	for _, cell := range cells {
		headings[hostColumnForHeading(cell)] = true
	}
	delete(headings, "")
	hasHost := headings["host"] || headings["address"]
	return hasHost && len(headings) > 1
}

// rowAsHostLine returns a row as the words of a line in fleet's own format, or nil for an empty row.
func (l *hostList) rowAsHostLine(columns, cells []string) ([]string, error) {
	value := map[string]string{}
	var options []string
	for i, cell := range cells {
		switch cell = strings.TrimSpace(cell); {
		case cell == "":
		case i >= len(columns):
			return nil, errors.New("the row has more cells than the header")
		case slices.Contains([]string{"host", "address", "user", "port"}, columns[i]):
			value[columns[i]] = cell
		case columns[i] != "":
			options = append(options, columns[i]+"="+cell)
		}
	}

	switch {
	case len(value)+len(options) == 0:
		return nil, nil
	case value["host"] == "" && value["address"] == "":
		return nil, errors.New("the host is missing")
	}

	hasName := slices.ContainsFunc(options, func(option string) bool { return strings.HasPrefix(option, "name=") })
	if value["address"] != "" && value["host"] != "" && !hasName { // as in an inventory
		options = append(options, l.nameOptionIfValid(value["host"], value["address"])...)
	}

	return append([]string{formatSSHDestination(value["user"], cmp.Or(value["address"], value["host"]), value["port"])}, options...), nil
}

// formatSSHDestination returns an SSH destination. The user and the port can be empty.
func formatSSHDestination(user, host, port string) string {
	switch {
	case port != "" && hostRange().MatchString(host):
		host += ":" + port
	case port != "":
		host = net.JoinHostPort(strings.Trim(host, "[]"), port)
	}
	if user != "" {
		return user + "@" + host
	}
	return host
}
