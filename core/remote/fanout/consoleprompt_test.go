package fanout

import (
	"io"
	"strings"
	"testing"

	"fleet.example/fleet/core/command"
)

func TestCountDoesNotEraseAnotherProgramsPrompt(t *testing.T) {
	var screen strings.Builder
	prompting := false
	c := &console{call: &command.Call{Stderr: command.NewText(&screen)}, showsProgress: true}
	c.promptMayBeVisible = func() bool { return prompting }
	c.SetProgress("0 of 2")

	screen.Reset()
	prompting = true
	io.WriteString(c.stderr(), "web2: done\n")
	c.SetProgress("1 of 2")

	if got, want := screen.String(), "\nweb2: done\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
