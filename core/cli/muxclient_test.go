package cli

import (
	"context"
	"io"
	"maps"
	"slices"
	"strings"
	"testing"

	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/remote/reach"
)

// inMux lists the commands that the mux may run. Do not extend it: a command in the mux shares a process with all
// connections of the person, and does not have the person's environment or file descriptors.
var inMux = map[string]command.CommitPoint{
	"audit":      command.CommitOnOutput,
	"exec":       command.CommitExplicitly,
	"file cat":   command.CommitOnSuccess,
	"file ls":    command.CommitOnOutput,
	"host ls":    command.CommitOnOutput,
	"logs":       command.CommitOnOutput,
	"ls":         command.CommitOnOutput,
	"mux status": command.CommitOnOutput,
	"sessions":   command.CommitOnOutput,
	"show":       command.CommitOnOutput,
}

// byPath returns all commands and subcommands by names such as "file ls".
func byPath(parent string, commands []*command.Command) map[string]*command.Command {
	all := map[string]*command.Command{}
	for _, cmd := range commands {
		path := strings.TrimSpace(parent + " " + cmd.Name)
		all[path] = cmd
		maps.Copy(all, byPath(path, slices.Concat(cmd.Sub, cmd.OptionalSub)))
	}
	return all
}

func TestOnlyListedCommandsDeclareMux(t *testing.T) {
	declared := map[string]command.CommitPoint{}
	for path, cmd := range byPath("", commands(installenv.Build{}, reach.Reach{})) {
		if cmd.MuxPolicy.CommitPoint != command.NotInMux {
			declared[path] = cmd.MuxPolicy.CommitPoint
		}
	}
	if !maps.Equal(declared, inMux) {
		t.Errorf("got  %v\nwant %v", declared, inMux)
	}
}

// idleClient is a client of the mux that accepts every command.
type idleClient struct{ reach.MuxClient }

func (idleClient) EnableAutoBegin() {}

func (idleClient) BeginSession(ctx context.Context, _ bool) (string, context.Context, error) {
	return "", ctx, nil
}

func TestOrderOfCommandsDoesNotChangeWhatMuxRuns(t *testing.T) {
	for _, reversed := range []bool{false, true} {
		table := commands(installenv.Build{}, reach.Reach{})
		all := byPath("", table)
		var ran []string
		for path, cmd := range all {
			cmd.Run = func(context.Context, *command.Call) error {
				ran = append(ran, path)
				return nil
			}
			if reversed {
				slices.Reverse(cmd.Sub)
				slices.Reverse(cmd.OptionalSub)
			}
		}

		if reversed {
			slices.Reverse(table)
		}

		applyMuxRules(idleClient{}, table)
		for _, cmd := range all {
			cmd.Run(t.Context(), &command.Call{Args: []string{"box"}, Stdout: command.NewText(io.Discard), Getenv: noVariables})
		}

		slices.Sort(ran)
		if want := slices.Sorted(maps.Keys(inMux)); !slices.Equal(ran, want) {
			t.Errorf("reversed %v: the mux ran %q, want %q", reversed, ran, want)
		}
	}
}
