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
		err = p.Links().SaveAll(t.Context(), []localstate.Link{{Machine: "m_1", Name: "web1", Host: "dana@h1"}, {Machine: "m_2", Name: "db", Host: "web2"}})
	}
	if err != nil {
		t.Fatal(err)
	}

	for _, c := range []struct {
		word, lookedUp string
		hint           bool
	}{{"web1", "web1", true}, {"wbe1", "wbe1", true}, {"database", "database", false}, {"web1", "jump", false}, {"web2", "web2", false}} {
		app := command.App{
			Name:  "fleet",
			Flags: cmdflags.CommonFlags(),
			Commands: []*command.Command{{Name: "install", Run: Run(func(_ context.Context, call *Call) error {
				return AddHostHint(call, c.word, fault.New(fault.Unreachable, "unreachable", "cannot reach: %w", &net.DNSError{Name: c.lookedUp}))
			})}},
		}

		var out strings.Builder
		exit := app.Main([]string{"fleet", "install"}, command.IO{Stdout: &out, Stderr: &out, Getenv: getenv})
		if exit != fault.Unreachable || strings.Contains(out.String(), "the machine web1 at dana@h1? If so, use its ID: m_1") != c.hint {
			t.Errorf("%+v: exit %d: %s", c, exit, &out)
		}
	}
}
