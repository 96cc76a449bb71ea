package startcommand

import (
	"context"
	"strings"
	"testing"

	"fleet.example/fleet/plugins/sdk"
)

// starter is a service manager whose Start runs the given commands.
type starter struct {
	sdk.ServiceManager
	commands []sdk.Command
}

func (m starter) Start(ctx context.Context, h sdk.Host, _ sdk.Spec) error {
	for _, c := range m.commands {
		if _, err := h.Run(ctx, c); err != nil {
			return err
		}
	}
	return nil
}

func TestCommandIsDeclaredOrLearned(t *testing.T) {
	up := sdk.Command{Argv: []string{"sv", "up"}, AsRoot: true}
	for name, c := range map[string]struct {
		uid      uint32
		declared []string
		commands []sdk.Command
		want     string
	}{
		"declared":     {1000, []string{"own"}, []sdk.Command{up}, "own"},
		"learned":      {1000, nil, []sdk.Command{up}, "sudo -n sv up"},
		"for root":     {0, nil, []sdk.Command{up}, "sv up"},
		"two commands": {1000, nil, []sdk.Command{up, up}, ""},
		"with input":   {1000, nil, []sdk.Command{{Argv: up.Argv, AsRoot: true, Stdin: []byte("x")}}, ""},
	} {
		got := Of(t.Context(), starter{commands: c.commands}, sdk.Facts{UID: c.uid}, sdk.Spec{Scope: sdk.ScopeSystem}, sdk.Rendered{StartArgv: c.declared})
		if strings.Join(got, " ") != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
