package install

import (
	"io"
	"slices"
	"strings"
	"testing"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/localstate"
)

func TestWhichMachineMovesToRoot(t *testing.T) {
	personal := []localstate.Link{{MachineName: "app", Account: "deploy"}, {MachineName: "web", Account: "dana"}}
	root := []localstate.Link{localstate.Link{MachineName: "server", Account: "root"}.WithSudo()}
	move := install.Options{Sudo: true, MoveFromOtherPlane: true}
	for name, c := range map[string]struct {
		o          install.Options
		links      []localstate.Link
		user, want string
	}{
		"the person's own":        {move, personal, "dana", "web"},
		"a colleague's, by name":  {install.Options{Sudo: true, MoveFromOtherPlane: true, MachineName: "web"}, personal, "mo", "web"},
		"a colleague's, unnamed":  {move, personal, "mo", "conflict"},
		"a repeat takes no other": {move, slices.Concat(personal, root), "dana", ""},
		"without --replace":       {install.Options{Sudo: true}, personal, "dana", "conflict"},
		"beside the others":       {install.Options{Sudo: true, MachineName: "server"}, personal, "dana", ""},
		"without --sudo":          {install.Options{}, root, "mo", "conflict"},
		"a personal one, asked":   {install.Options{Scope: "user"}, root, "mo", ""},
	} {
		old, err := findMachineToMoveToRoot(c.o, c.user, c.links)
		got := fault.CodeOf(err)
		if old != nil {
			got = old.MachineName
		}
		if got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestInventoryUsesSudoOnlyWhenAsked(t *testing.T) {
	for _, c := range []struct {
		variables           string
		flag, sudo, refused bool
	}{
		{variables: `"ansible_become":true`},
		{flag: true, sudo: true},
		{variables: `"ansible_become":false`, flag: true},
		{variables: `"ansible_become_user":"postgres"`, flag: true, refused: true},
		{variables: `"ansible_become_method":"su"`, flag: true, refused: true},
	} {
		text := `{"all":{"hosts":["web"]},"_meta":{"hostvars":{"web":{` + c.variables + `}}}}`
		hosts, err := parseInventory(&command.Call{Stderr: command.NewText(io.Discard)}, install.Options{Sudo: c.flag}, []byte(text), ansibleDefaults{})
		if (err != nil) != c.refused || (err == nil && hosts[0].Sudo != c.sudo) {
			t.Errorf("%+v: got %+v: %v", c, hosts, err)
		}
	}
}

func TestQuietRootInstallIsSilentInScripts(t *testing.T) {
	for _, opts := range []*installOptions{{quiet: true}, {}} {
		var said strings.Builder
		err := opts.confirmRootSigners(t.Context(), &command.Call{Stderr: command.NewText(&said)}, nil, []wire.Signer{{Comment: "dana"}})
		if err != nil || (said.Len() == 0) != opts.quiet {
			t.Errorf("quiet %t: got %q, %v", opts.quiet, said.String(), err)
		}
	}
}
