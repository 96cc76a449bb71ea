package factory

import (
	"context"
	"net"
	"strings"
	"testing"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/cmdflags"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/localstate"
)

func TestUnknownHostSuggestsMachine(t *testing.T) {
	home := t.TempDir()
	getenv := func(name string) string { return map[string]string{"HOME": home}[name] }
	p, err := localstate.DirsOf(getenv).SaveLogin(t.Context(), "https://plane.example", "system", "", wire.LoginAnswer{})
	if err == nil {
		err = p.Links().SaveAll(t.Context(), []localstate.Link{{MachineID: "m_1", MachineName: "web1", Host: "dana@h1"}, {MachineID: "m_2", MachineName: "db", Host: "web2"}})
	}
	if err != nil {
		t.Fatal(err)
	}

	for _, c := range []struct {
		word, lookedUp string
		hint           bool
	}{{"web1", "web1", true}, {"wbe1", "wbe1", true}, {"database", "database", false}, {"web1", "jump", false}, {"web2", "web2", false}} {
		app := command.App{
			Name:        "fleet",
			GlobalFlags: cmdflags.CommonFlags(),
			Commands: []*command.Command{{Name: "install", Run: AdaptRun(func(_ context.Context, call *Call) error {
				return WithMachineNameHint(call, c.word, fault.New(fault.Unreachable, "unreachable", "cannot reach: %w", &net.DNSError{Name: c.lookedUp}))
			})}},
		}

		var out strings.Builder
		exit := app.Main([]string{"fleet", "install"}, command.IO{Stdout: &out, Stderr: &out, Getenv: getenv})
		if exit != fault.Unreachable || strings.Contains(out.String(), "the machine web1 at dana@h1? If so, use its ID: m_1") != c.hint {
			t.Errorf("%+v: exit %d: %s", c, exit, &out)
		}
	}
}
