// Package helpcodes has the table of all codes and the table of all schemas, and makes `fleet help code` and
// `fleet help schema` from them. It must not know the commands, or the Go types of their documents.
//
// Each line of a table has cells with " | " between them. A command in a cell stands in back quotes.
//
//	codes.txt    the code | what it means | what to do
//	schemas.txt  the schema | what the document is | "machine", if fleet prints it with view.About
//
// A line is never removed, because older programs still send its name. The tests of contrib/test/catalog fail if the
// source code has a name that its table lacks. With -update, they write shapes.json from the Go types.
package helpcodes

import (
	"strings"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
)

// parseTable splits a table into rows of three cells.
func parseTable(table string) (all [][3]string) {
	for line := range strings.Lines(table) {
		var row [3]string
		copy(row[:], strings.SplitN(strings.TrimSpace(line), " | ", len(row)))
		all = append(all, row)
	}
	return all
}

// namesAndSummaries returns the value of command.Topic.IndexRows for a table.
func namesAndSummaries(table string) (all [][2]string) {
	for _, row := range parseTable(table) {
		all = append(all, [2]string{row[0], row[1]})
	}
	return all
}

// unknownNameError returns the error for a name that is not in a topic's table.
func unknownNameError(topic, table, name string) error {
	var names []string
	for _, row := range parseTable(table) {
		names = append(names, row[0])
	}
	hint := "fleet help " + topic + " lists them"
	if near := command.Nearest(name, names); len(near) > 0 {
		hint = "fleet help " + topic + " " + near[0]
	}
	return fault.New(fault.NotFound, wire.CodeNotFound, "this version of fleet has no %s %q", topic, name).WithHint("%s", hint)
}
