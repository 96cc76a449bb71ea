package workspace

import (
	"context"
	"net"
	"strings"
	"testing"

	"fleet.example/fleet/core/client/agentclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/reach"
	"fleet.example/fleet/core/secret"
)

func TestUnsavedWorkIsNamed(t *testing.T) {
	for want, checkout := range map[string]wire.UnsavedCheckout{
		"1 unpushed commit, 2 uncommitted files": {UnpushedCommits: 1, UncommittedFiles: 2},
		"3 stashes, cannot check: git failed":    {Stashes: 3, Error: "git failed"},
	} {
		if got := describeUnsaved(checkout); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

// noAgent is a connection to an agent that is down.
type noAgent struct{}

func (noAgent) Dial(context.Context) (net.Conn, error) { return nil, net.ErrClosed }
func (noAgent) Token(context.Context, bool) (secret.Text, error) {
	return secret.FromString(""), net.ErrClosed
}

func TestScriptDiscardsWorkOnlyOnRequest(t *testing.T) { // R34
	agent := &reach.Agent{Client: agentclient.New(noAgent{})}
	for _, c := range []struct {
		name            string
		yes, json, want bool
	}{
		{name: "web"},
		{name: "web", json: true},
		{name: "web", yes: true, want: true},
		{name: "web@kept", want: true},
	} {
		got, err := mayDiscardUnsaved(t.Context(), &command.Call{JSON: c.json}, agent, rmOptions{name: c.name, yes: c.yes})
		if got != c.want || err != nil {
			t.Errorf("%+v: got %t, error %v", c, got, err)
		}
	}
}

func TestHintToPushForwardsSSHAgent(t *testing.T) {
	for hasSSHAgent, want := range map[bool]string{true: "--dir kept -A\n", false: "--dir kept\n"} {
		var said strings.Builder
		printKeptWorkspaceHints(&command.Call{Stderr: command.NewText(&said)}, "box", wire.KeptWorkspace{Path: "kept"}, hasSSHAgent)
		if !strings.Contains(said.String(), "fleet shell box "+want) {
			t.Errorf("got %q, want %q", said.String(), want)
		}
	}
}
