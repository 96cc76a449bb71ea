package agent

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/agentd/credential"
	"fleet.example/fleet/agentd/health"
	"fleet.example/fleet/agentd/outputupload"
	"fleet.example/fleet/agentd/release"
	"fleet.example/fleet/agentd/session"
	"fleet.example/fleet/agentd/shim"
	"fleet.example/fleet/agentd/signers"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/filelock"
)

func TestRelayedSessionEndsWithItsSigner(t *testing.T) { // R50
	t.Run("order ended", func(t *testing.T) { testRelayedSessionEnds(t, (*Agent).onOrderEnded) })
	t.Run("signers changed", func(t *testing.T) { testRelayedSessionEnds(t, func(a *Agent) { a.refreshSignerReport() }) })
	t.Run("agentd started", func(t *testing.T) { testRelayedSessionEnds(t, startOrders) })
}

func testRelayedSessionEnds(t *testing.T, event func(*Agent)) {
	for _, state := range []string{"trusted", "removed", "restricted", "cancelled"} {
		a, key := agentWithSigner(t)
		other, _ := ssh.NewPublicKey(make(ed25519.PublicKey, ed25519.PublicKeySize))
		guest := signerfile.FullAccessSigner(other)
		guest.OrdersOnly = state == "restricted"
		if state != "removed" {
			if _, err := signers.AddOrUpdate(a.Dirs.Data, []wire.Signer{signerfile.FullAccessSigner(key.PublicKey()), guest}, signers.LocalChangeNumber); err != nil {
				t.Fatal(err)
			}
		}

		a.sessions = &session.Manager{SessionsDir: filepath.Join(a.Dirs.Data, "sessions"), RuntimeDir: t.TempDir(), Log: hclog.NewNullLogger()}
		id, relay := wire.NewSessionID(), wire.NewSessionID()
		dir, relayDir := filepath.Join(a.sessions.SessionsDir, id), filepath.Join(a.sessions.SessionsDir, relay)
		record := fmt.Appendf(nil, `{"id": %q, "meeting": {"session": %q, "signer": %q}}`, id, relay, guest.Fingerprint)
		err := errors.Join(
			os.MkdirAll(dir, 0o700),
			os.MkdirAll(relayDir, 0o700),
			os.WriteFile(filepath.Join(dir, "record"), record, 0o600),
		)

		if state == "cancelled" {
			err = errors.Join(err, shim.CreateMarker(relayDir, shim.StopFile))
		}
		if err != nil {
			t.Fatal(err)
		}

		holdSessionLock(t, dir)
		a.credentials = credential.Open(credential.Dir(a.Dirs.Data))
		a.healthChecks = new(health.Keeper)
		a.outputUploader = new(outputupload.Uploader)
		a.signerReport.Store(new(signerReport))
		event(a)
		a.sessions.Close()
		if ended := shim.HasMarker(dir, shim.StopFile); ended == (state == "trusted") {
			t.Errorf("%s: got ended %t", state, ended)
		}
	}
}

func TestExpiredRelayDoesNotStart(t *testing.T) { // R50
	now := time.Unix(1e9, 0)
	s := &orderSessions{sessions: &session.Manager{SessionsDir: t.TempDir()}, planeNow: func() time.Time { return now }}
	for _, left := range []time.Duration{time.Second, 0, -time.Second} {
		// A relay that has not expired fails later, because the machine has no signing key.
		err := s.startRelay(t.Context(), &wire.Order{Relay: &wire.OrderRelay{Until: wire.HashedTime{Time: now.Add(left)}}}, "", nil)
		if (refusalCode(err) == wire.OrderExpiredCode) != (left <= 0) {
			t.Errorf("%v left: got %v", left, err)
		}
	}
}

// startOrders runs only the startup of runOrders.
func startOrders(a *Agent) {
	a.Log = hclog.NewNullLogger()
	a.releases = &release.Keeper{StatePath: filepath.Join(a.Dirs.Data, "releases")}
	a.signerReport.Store(nil) // a new process has no earlier report to compare with
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	a.runOrders(ctx, cancel)
}

// holdSessionLock makes a session count as running, without a session host.
func holdSessionLock(t *testing.T, dir string) {
	lock, err := os.Create(filepath.Join(dir, shim.LockFile))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { lock.Close() })
	if err := filelock.TryLock(lock); err != nil {
		t.Fatal(err)
	}
}
