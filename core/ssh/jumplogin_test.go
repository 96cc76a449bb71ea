package ssh_test

import (
	"context"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"fleet.example/fleet/contrib/test/lab/loopback"
	"fleet.example/fleet/core/fault"
	fleetssh "fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/ssh/hostkey"
	"fleet.example/fleet/plugins/sdk"
	"fleet.example/fleet/transports/proxyjump"
)

// lent is one connection's view of a shared transport.
type lent struct{ here }

func (l lent) Close() error { return os.Remove(l.dir) }

// sharingWorld returns a world with one transport for all connections, and a pinned jump host. The counter says how
// often the transport has asked for the keys, which it does once for each login.
func sharingWorld(t *testing.T, jump, target *loopback.Server) (*world, *atomic.Int32) {
	w := newWorld(t, jump, target)
	if err := w.pins.Set(t.Context(), fleetssh.HostKeyIDs(w.route.Chain)[0], key(t, jump), hostkey.ByPrompt); err != nil {
		t.Fatal(err)
	}
	transport, logins := &proxyjump.Transport{}, new(atomic.Int32)
	t.Cleanup(func() { transport.Close() })
	w.route.StartTransport = func(_ context.Context, _ string, th sdk.TransportHost) (fleetssh.Transport, error) {
		dir, err := os.MkdirTemp(w.dir, "")
		return lent{here{transport, countingHost{th, logins}, dir}}, err
	}
	return w, logins
}

type countingHost struct {
	sdk.TransportHost
	logins *atomic.Int32
}

func (h countingHost) AgentSocket(ctx context.Context, hop string) (string, error) {
	h.logins.Add(1)
	return h.TransportHost.AgentSocket(ctx, hop)
}

func TestLoginIsSharedOnlyWithSamePinsAndKeys(t *testing.T) { // R2
	jump, target := sshServer(t, ""), sshServer(t, "")
	w, _ := sharingWorld(t, jump, target)
	w.must()
	conf := w.route.Chain.Jumps[0]
	conf.IdentityFiles = []string{target.KeyPath()}
	if _, err := w.dial(); err == nil || fault.Of(err).Code != "auth_failed" {
		t.Errorf("a connection with another key got %v", err)
	}

	conf.IdentityFiles = []string{jump.KeyPath()}
	if err := w.pins.Set(t.Context(), fleetssh.HostKeyIDs(w.route.Chain)[0], key(t, target), hostkey.ByPrompt); err != nil {
		t.Fatal(err)
	}

	if _, err := w.dial(); err == nil || fault.Of(err).Code != "host_key_changed" {
		t.Errorf("a connection with another pin got %v", err)
	}
}

func TestCommandDoesNotRepeatRefusedLogin(t *testing.T) {
	jump, target := sshServer(t, ""), sshServer(t, "")
	w, logins := sharingWorld(t, jump, target)
	w.route.Chain.Jumps[0].IdentityFiles = []string{target.KeyPath()}
	var refusals fleetssh.RefusalCache

	mustBeRefused := func() {
		_, err := w.dial()
		if f := fault.Of(err); f == nil || f.Code != "auth_failed" || !strings.Contains(f.Hint, "the host refused") {
			t.Errorf("got %#v", f)
		}
	}

	for i, command := range []string{"first", "second"} {
		w.route.LoginRefusals = refusals.ForCommand(command)
		var dials sync.WaitGroup
		for range 8 {
			dials.Go(mustBeRefused)
		}
		dials.Wait()
		mustBeRefused()
		if got := int(logins.Load()); got != i+1 {
			t.Errorf("%d failed logins after the %s command", got, command)
		}
	}
}
