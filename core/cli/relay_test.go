package cli_test

import (
	"fmt"
	"io"
	"os"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/inprocess"
	"fleet.example/fleet/core/cli"
	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
)

// fakeTerminal passes for a terminal. It has a Reader or a Writer.
type fakeTerminal struct {
	io.Reader
	io.Writer
}

func (fakeTerminal) TerminalWidth() int { return 200 }

// planeWithoutLinks has eleven present machines and an absent one. The workstation has a depot, but no links.
func planeWithoutLinks(t *testing.T) *inprocess.Plane {
	p := inprocess.NewPlane(t)
	p.Machines = nil
	for i := range 12 {
		p.Machines = append(p.Machines, wire.Machine{ID: "m_" + strings.Repeat(string(rune('e'+i)), 26), Name: fmt.Sprint("pi-", i+1), Presence: wire.Present})
	}
	p.Machines[11].Presence = wire.Absent
	if err := p.Dirs().SaveRelayDepot(&depot.Location{URL: p.URL}); err != nil {
		t.Fatal(err)
	}
	return p
}

func TestSelectionAsksBeforeOpeningManyRelays(t *testing.T) {
	const question = "Open 11 relayed connections through the depot? [y/N]"
	p := planeWithoutLinks(t)
	for _, tc := range []struct {
		line, answer string
		asks         bool
		exit         int
		says         string
	}{
		{"exec --all -- uptime", "n", true, fault.ExecFailure, "fleet run 'pi-[1-11]' -- uptime"},
		{"drain --all", "", true, fault.Refused, "nothing was changed"},
		{"exec --all -- uptime", "y", true, fault.Partial, "pi-12 is absent"},
		{"exec --all --or-depot -- uptime", "", false, fault.Partial, "pi-12 is absent"},
		{"exec --all --except pi-1 -- uptime", "", false, fault.Partial, "to connect through the depot; --reachable"},
		{"exec --all --dry-run -- uptime", "", false, fault.Partial, "11 ok, 1 failed"},
		{"exec --all --json -- uptime", "", false, fault.Partial, "pi-12 is absent"},
		{"exec --all --strict -- uptime", "", false, fault.Partial, "pi-12 is absent"},
		{"exec --all --no-input -- uptime", "", false, fault.Partial, "pi-12 is absent"},
		{"exec --all --reachable --ignore-missing -- uptime", "", false, 0, "skipped machines without a link"},
		{"exec --all --or-depot=false -- uptime", "", false, fault.Partial, "no SSH destination"},
	} {
		var screen strings.Builder
		std := command.IO{
			Stdin:  fakeTerminal{Reader: strings.NewReader(tc.answer + "\n")},
			Stdout: &screen,
			Stderr: fakeTerminal{Writer: &screen},
			Getenv: p.Getenv,
		}
		exit := cli.Main(strings.Fields("fleet "+tc.line), std, installenv.Build{})
		if shown := screen.String(); exit != tc.exit || strings.Contains(shown, question) != tc.asks || !strings.Contains(shown, tc.says) {
			t.Errorf("fleet %s: want exit %d, question %v and %q, got exit %d:\n%s", tc.line, tc.exit, tc.asks, tc.says, exit, shown)
		}
	}
}

func TestScriptRelaysByDefault(t *testing.T) {
	p := planeWithoutLinks(t)
	token := p.Home + "/token"
	if err := os.WriteFile(token, []byte("fs_session\n"), 0o600); err != nil {
		t.Fatal(err)
	}

	for _, tc := range []struct {
		args   string
		relays bool
	}{
		{"pi-1", true},
		{"pi-1 --strict", true},
		{"pi-[1-11]", true},
		{"pi-1,pi-2 --token-file " + token, true},
		{"pi-1 --or-depot=false", false},
		{"pi-1,pi-2 --or-depot=false", false},
	} {
		var screen strings.Builder
		std := command.IO{Stdin: strings.NewReader(""), Stdout: &screen, Stderr: &screen, Getenv: p.Getenv}
		cli.Main(strings.Fields("fleet drain --dry-run "+tc.args), std, installenv.Build{})
		want := "no SSH destination is known"
		if tc.relays {
			want = "would drain"
		}
		if !strings.Contains(screen.String(), want) {
			t.Errorf("%s: want %q, got:\n%s", tc.args, want, screen.String())
		}
	}
}
