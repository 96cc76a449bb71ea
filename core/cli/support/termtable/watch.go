package termtable

import (
	"bytes"
	"context"
	"fmt"
	"time"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
)

// PollAndDraw calls fetch() every WatchInterval and draws the result, until the context ends. If the plane stops answering,
// PollAndDraw reports this once and tries again.
func PollAndDraw[T any](ctx context.Context, c *command.Call, fetch func(context.Context) (T, error), draw func(T) error) error {
	list, err := fetch(ctx)
	if err != nil {
		return err
	}

	lost := false
	for {
		f := fault.Of(err)
		switch {
		case err == nil:
			lost = false
			if err := draw(list); err != nil {
				return err
			}
		case f.ExitStatus != fault.Unreachable:
			return err
		case !lost:
			lost = true
			c.Notef("fleet: %s; trying again", f.Msg)
		}

		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(WatchInterval):
		}
		list, err = fetch(ctx)
	}
}

// CanRedraw reports whether standard output is a terminal that can clear its screen.
func CanRedraw(c *command.Call) bool {
	return command.IsTerminal(c.Stdout) && c.Getenv("TERM") != "dumb"
}

// Redraw replaces the content of the screen with a table.
func Redraw(c *command.Call, g *Grid) error {
	var b bytes.Buffer
	s := ScreenOf(c)
	s.W = &b
	b.WriteString("\x1b[H\x1b[2J")
	if err := writeFittingRows(s, *g, command.TerminalHeight(c.Stdout)); err != nil {
		return err
	}
	_, err := c.Stdout.Raw().Write(b.Bytes())
	return err
}

// writeFittingRows writes as many rows as fit on a screen with this height, because the header and the first rows would scroll
// away. A height of 0 means no limit.
func writeFittingRows(s Screen, g Grid, height int) error {
	const otherLines = 3 // the header, the count of the other rows, and the line of the cursor
	shown := height - otherLines
	if shown < 1 || len(g.Rows) <= shown+1 {
		return g.Write(s)
	}

	more := len(g.Rows) - shown
	g.Rows = g.Rows[:shown]
	if err := g.Write(s); err != nil {
		return err
	}

	_, err := fmt.Fprintf(s.W, "and %d more\n", more)
	return err
}

// WatchInterval is the refresh interval for --watch.
const WatchInterval = 2 * time.Second
