package command

import (
	"context"
	"fmt"
	"io"
	"strings"
	"testing"
)

// core/cli tests RerunCommand with all of fleet's commands and flags, and with sh.
func TestAgain(t *testing.T) {
	for _, row := range []struct {
		line    string
		changes []RerunChange
		want    string
	}{
		{"--plane p rm a -w x", nil, "t rm a --plane p --workspace x"},
		{"rm a -w x", []RerunChange{WithFlagFirst("r"), WithShortFlagsFirst()}, "t rm -r -w x a"},
		{"rm a --recursive=false", nil, "t rm a --recursive=false"},
		{"rm -w x -- -a", []RerunChange{WithFlag("r")}, "t rm --workspace x -r -- -a"},
		{"rm -- verb", nil, "t rm -- verb"},
		{"rm a -w x", []RerunChange{WithFlagValue("workspace", "y z")}, "t rm a --workspace 'y z'"},
		{"rm a -w x", []RerunChange{WithExtraFlagValue("workspace", "y")}, "t rm a --workspace x --workspace y"},
		{"rm a -r", []RerunChange{WithoutFlags("r"), WithShellPrefix("sudo"), WithCommandName("ls")}, "sudo t ls a"},
		{"rm a", []RerunChange{WithoutUnsupportedFlags("r")}, "t rm a"},
		{"rm a -r", []RerunChange{WithShellPrefix("sudo"), WithCommandName("ls"), WithoutUnsupportedFlags("r")}, "the same command, with ls instead of rm, without -r, preceded by: sudo"},
		{"rm a", []RerunChange{WithFlagValue("plane", "https://u:secret@h")}, "the same command, with --plane"},
		{"rm ssh://dana@host:22", nil, "t rm ssh://dana@host:22"},
		{"exec a -- x", []RerunChange{WithArgs("only for -b", []string{"-b"})}, "the same command, only for -b"},
		{"exec a -- x\ty", []RerunChange{WithRemoteCommand("quoted", Quote("x\ty"))}, "the same command, quoted"},
		{"exec a -- docker --env A=b", nil, "t exec a -- docker --env A=b"},
	} {
		t.Run(row.line, func(t *testing.T) {
			var got string
			again := func(_ context.Context, c *Call) error {
				got = c.RerunCommand(row.changes...)
				return nil
			}
			app := &App{Name: "t", GlobalFlags: Flags{String(new(string), "plane", "", "")}, Commands: []*Command{
				{Name: "exec", MaxArgs: 1, RestMode: RestRequired, Run: again},
				{Name: "rm", MaxArgs: 1, Run: again, OptionalSub: []*Command{{Name: "verb"}}, Flags: Flags{
					Bool(new(bool), "r", "").Alias("recursive"), String(new(string), "workspace", "", "").Alias("w")}},
			}}

			app.Main(strings.Split("t "+row.line, " "), IO{Stdout: io.Discard, Stderr: io.Discard})
			if got != row.want {
				t.Errorf("got %q, want %q", got, row.want)
			}
		})
	}
}

func TestOnlyPossiblePasswordsAreWithheld(t *testing.T) {
	for _, row := range []struct {
		word string
		want bool
	}{
		{"curl http://localhost:8080/x -d @body", true},
		{"password=", true},
		{"PGPASSWORD=x", false},
		{"host=db password= hushed", false},
		{"https://token:@host", false},
		{"https://dana:8080@host", false},
		{"https://dana:8080/x@host", false},
		{"https://dana:two words@host", false},
		{"https://dana:hushed @host", false},
		{"curl http://localhost:8080/x -d @body -x dana:hushed@proxy", false},
	} {
		t.Run(row.word, func(t *testing.T) {
			if got := isSafeToPrint(nil, []string{row.word}); got != row.want {
				t.Errorf("isSafeToPrint = %t, want %t", got, row.want)
			}
		})
	}
}

func TestFlagShadowsGlobalFlag(t *testing.T) {
	for line, want := range map[string]string{
		"pin a":                   "false, , t pin a",
		"pin --team a":            "true, , t pin a --team",
		"--team dir pin a":        "false, dir, the same command",
		"--team dir pin a --team": "true, dir, the same command",
	} {
		var got, dir string
		var forTeam bool
		run := func(_ context.Context, c *Call) error {
			got = fmt.Sprint(forTeam, ", ", dir, ", ", c.RerunCommand())
			return nil
		}

		app := &App{Name: "t", GlobalFlags: Flags{String(&dir, "team", "", "")}, Commands: []*Command{
			{Name: "pin", MaxArgs: 1, Run: run, Flags: Flags{ShadowingBool(&forTeam, "team", "")}},
		}}
		app.Main(strings.Split("t "+line, " "), IO{Stdout: io.Discard, Stderr: io.Discard})
		if got != want {
			t.Errorf("%s: got %q, want %q", line, got, want)
		}
	}
}
