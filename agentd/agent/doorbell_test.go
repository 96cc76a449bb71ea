package agent

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	"fleet.example/fleet/agentd/doorbell"
	"fleet.example/fleet/core/client/proxy"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/system/agentpath"
)

func newAgentWithSigner(t *testing.T) *Agent {
	a := &Agent{Log: hclog.NewNullLogger(), Getenv: func(string) string { return "" }}
	a.Dirs.Data, a.Dirs.Runtime = t.TempDir(), t.TempDir()
	key := "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA dana\n"
	if err := os.WriteFile(filepath.Join(a.Dirs.Data, agentpath.SignersFile), []byte(key), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := a.setUp(t.Context()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { a.sessions.Close() })
	a.proxy.Store(new(proxyState))
	return a
}

func TestWhichMachinesMayWaitForBell(t *testing.T) { // R64
	for name, change := range map[string]func(*Agent, *doorbell.Ticket){
		"":                func(*Agent, *doorbell.Ticket) {},
		"unknown signer":  func(_ *Agent, t *doorbell.Ticket) { t.Signer = "SHA256:other" },
		"another machine": func(_ *Agent, t *doorbell.Ticket) { t.MachineID = "m_other" },
		"relays off": func(a *Agent, _ *doorbell.Ticket) {
			os.WriteFile(filepath.Join(a.Dirs.Data, agentpath.NoRelaysFile), nil, 0o600)
		},
		"proxy": func(a *Agent, _ *doorbell.Ticket) {
			a.proxy.Store(&proxyState{Setting: proxy.Setting{URL: secret.FromString("http://proxy.test:3128")}})
		},
	} {
		a := newAgentWithSigner(t)
		ticket := doorbell.Ticket{Signer: a.signerReport.Load().fingerprints[0]}
		ticket.Depot.URL = "https://depot.test:8444"
		change(a, &ticket)
		if got := a.mayWaitForBell(ticket); got != (name == "") {
			t.Errorf("%q: may wait = %v", name, got)
		}
	}
}

func TestMachinePollsOnlyRightAfterJoin(t *testing.T) { // R64
	a := newAgentWithSigner(t)
	want := func(when string, polls bool) {
		t.Helper()
		a.loadJoinMark()
		if got := a.wantsJoinPolls(); got != polls {
			t.Errorf("%s: polls = %v, want %v", when, got, polls)
		}
	}
	want("without a join", false)

	MarkJoined(a.Dirs.Data)
	long := time.Now().Add(-joinPollWindow)
	os.Chtimes(filepath.Join(a.Dirs.Data, joinedFile), long, long)
	want("long after the join", false)

	MarkJoined(a.Dirs.Data)
	want("after the join", true)
	a.doorbell.OnCheckIn(time.Minute)
	want("with a long interval", false)
}
