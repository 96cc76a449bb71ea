package attach

import (
	"io"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/core/client/agentclient"
	"fleet.example/fleet/core/command"
)

func TestFullScreenProgramRedrawsOverNotices(t *testing.T) {
	const fullScreen = "\x1b[?1049h"
	redraw := []uint16{23, 24}
	for name, c := range map[string]struct {
		output string
		event  func(*display)
		rows   []uint16
	}{
		"notice expires":    {fullScreen, func(d *display) { d.showNote(discardedKeysNote) }, redraw},
		"still discarding":  {fullScreen, func(d *display) { d.showNote(discardingKeysNote) }, nil},
		"stall ends":        {fullScreen, (*display).redrawIfFullScreen, redraw},
		"notice in a shell": {"$ ", func(d *display) { d.showNote(discardedKeysNote) }, nil},
		"stall in a shell":  {"$ ", (*display).redrawIfFullScreen, nil},
	} {
		synctest.Test(t, func(t *testing.T) {
			call := &command.Call{Stderr: command.NewText(io.Discard)}
			d := &display{w: io.Discard, statusLine: NewStatusLine(call, "box"), redrawRequests: make(chan struct{}, 1)}
			sizes := make(chan agentclient.TerminalSize, 10)
			go forwardWindowSizes(func() agentclient.TerminalSize { return agentclient.TerminalSize{Rows: 24, Cols: 80} }, nil, d.redrawRequests, sizes, t.Context().Done())
			io.WriteString(d, c.output)
			c.event(d)
			time.Sleep(2 * noteDuration)

			var rows []uint16
			for len(sizes) > 0 {
				rows = append(rows, (<-sizes).Rows)
			}

			if !slices.Equal(rows, c.rows) {
				t.Errorf("%s: the program got windows of %v rows, want %v", name, rows, c.rows)
			}
		})
	}
}
