package termtable

import (
	"bytes"
	"encoding/json"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/protocol/wire"
)

// A long table is aligned and printed in batches. A batch ends after maxBufferedRows rows, or when its rows need
// MaxBufferedBytes bytes.
const (
	maxBufferedRows  = 5000
	MaxBufferedBytes = 64 << 20
)

// LongList prints a list of any length in constant memory: as a table, as JSON Lines, or as the same JSON
// document that Call.PrintJSON would print. After an error, the document is left unterminated, so that no program
// mistakes a partial list for a complete one.
type LongList[T any] struct {
	// Envelope is the enclosing document for --json. Its last field must be an empty array, into which the rows
	// are inserted. Set Envelope before calling Add or Finish.
	Envelope any

	call            *command.Call
	json            bool
	rowCount        int
	pendingJSON     bytes.Buffer  // JSON that was not printed yet
	enc             *json.Encoder // writes to pendingJSON
	makeGrid        func([]T) *Grid
	unprinted       []T   // rows of the table that were not printed yet
	unprintedBytes  int   // approximate size of these rows, in bytes
	lastGrid        *Grid // the last batch of rows printed; supplies the column widths
	printsInBatches bool  // the table is printed in several batches
}

// NewLongList returns a list that prints in the format that the call asks for. table() lays out one batch of rows.
func NewLongList[T any](c *command.Call, table func([]T) *Grid) *LongList[T] {
	l := &LongList[T]{call: c, makeGrid: table, json: c.JSON}
	l.enc = json.NewEncoder(&l.pendingJSON)
	l.enc.SetEscapeHTML(false)
	if l.json {
		l.enc.SetIndent("    ", "  ")
	}
	return l
}

// Add prints a row, possibly later. "memory" is the row's approximate size in bytes.
func (l *LongList[T]) Add(row *T, memory int) (err error) {
	l.rowCount++
	switch {
	case l.call.JSONLines:
		err = l.appendJSONWithScopeFlags(row)
	case l.json:
		err = l.appendArrayElement(row)
	default:
		l.unprinted = append(l.unprinted, *row)
		l.unprintedBytes += memory
	}
	isFull := len(l.unprinted) == maxBufferedRows || l.unprintedBytes >= MaxBufferedBytes || l.pendingJSON.Len() >= 60<<10
	if err == nil && isFull {
		l.printsInBatches = true
		err = l.flush()
	}

	return err
}

// machineRow is a machine as a list prints it.
type machineRow struct {
	*wire.Machine
	wire.MachineRef
}

// appendJSONWithScopeFlags appends a row and a line break to pendingJSON.
func (l *LongList[T]) appendJSONWithScopeFlags(row any) error {
	start := l.pendingJSON.Len()
	if err := l.appendRawJSON(row); err != nil {
		return err
	}

	scoped := l.call.Stdout.AddScopeFlagsToJSON(l.pendingJSON.Bytes()[start:])
	if len(scoped) != l.pendingJSON.Len()-start {
		l.pendingJSON.Truncate(start)
		l.pendingJSON.Write(scoped)
	}
	return nil
}

func (l *LongList[T]) appendRawJSON(row any) error {
	if m, isMachine := row.(*wire.Machine); isMachine {
		row = machineRow{m, wire.NewMachineRef(m.ID, m.Name)}
	}
	return l.enc.Encode(row)
}

func (l *LongList[T]) appendArrayElement(row *T) error {
	if l.rowCount > 1 {
		l.pendingJSON.WriteByte(',')
	} else {
		if err := command.WriteJSON(&l.pendingJSON, l.Envelope, true); err != nil {
			return err
		}
		l.pendingJSON.Truncate(l.pendingJSON.Len() - len("]\n}\n"))
	}

	l.pendingJSON.WriteString("\n    ")
	err := l.appendJSONWithScopeFlags(row)
	l.pendingJSON.Truncate(l.pendingJSON.Len() - len("\n"))
	return err
}

func (l *LongList[T]) flush() error {
	if len(l.unprinted) == 0 {
		_, err := l.pendingJSON.WriteTo(l.call.Stdout.ProgramOutputWriter())
		return err
	}

	g := l.makeGrid(l.unprinted)
	if l.printsInBatches { // all batches need the same columns
		g.OptionalColumns = nil
	}

	g.ContinueFrom(l.lastGrid)
	clear(l.unprinted)
	l.lastGrid = g
	l.unprinted = l.unprinted[:0]
	l.unprintedBytes = 0
	return g.Write(ScreenOf(l.call))
}

// Finish finishes the output. err is the error from reading the list, if any. If the table has no rows, the
// message in "empty" is printed instead.
func (l *LongList[T]) Finish(err error, empty string) error {
	switch {
	case err != nil:
		if l.call.JSONLines {
			l.flush() // JSON Lines are useful even if the list is incomplete
		}
		return err
	case l.json && l.rowCount == 0:
		return l.call.PrintJSON(l.Envelope)
	case l.json:
		l.pendingJSON.WriteString("\n  ]\n}\n")
	case !l.call.JSONLines && l.rowCount == 0:
		l.call.Notef("%s", empty)
	}

	return l.flush()
}
