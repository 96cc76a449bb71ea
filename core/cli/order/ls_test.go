package order

import (
	"io"
	"testing"

	"fleet.example/fleet/core/command"
)

// outputOfWidth is a terminal, or with the width 0 a pipe.
type outputOfWidth struct {
	io.Writer
	width int
}

func (o outputOfWidth) TerminalWidth() int { return o.width }

func TestOnlyTerminalShortensListUnasked(t *testing.T) {
	for name, c := range map[string]struct {
		opts  listOptions
		width int
		json  bool
		want  int
	}{
		"terminal":  {width: 80, want: terminalOrderLimit},
		"pipe":      {},
		"JSON":      {width: 80, json: true},
		"batch":     {width: 80, opts: listOptions{batchSet: true}},
		"--limit 0": {width: 80, opts: listOptions{limitSet: true}},
	} {
		call := &command.Call{Stdout: command.NewText(outputOfWidth{io.Discard, c.width})}
		call.JSON = c.json
		if got := c.opts.effectiveLimit(call); got != c.want {
			t.Errorf("%s: the limit is %d, want %d", name, got, c.want)
		}
	}
}
