package view

import (
	"bytes"
	"context"
	"time"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
)

// Watch calls fetch() every WatchInterval and draws the result, until the context ends. If the plane stops answering,
// Watch reports this once and tries again.
func Watch[T any](ctx context.Context, c *command.Call, fetch func(context.Context) (T, error), draw func(T) error) error {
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
		case f.Exit != fault.Unreachable:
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
	if err := g.Write(s); err != nil {
		return err
	}
	_, err := c.Stdout.Raw().Write(b.Bytes())
	return err
}
