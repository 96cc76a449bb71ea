//go:build integration

package swarm

import (
	"context"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"fleet.example/fleet/contrib/test/tier"
	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/protocol/wire"
)

// TestMoveManyMachinesToMTLSAndBack moves many machines to mutual TLS, waits until they
// have renewed their certificates and replaced their keys, and moves them back. They are
// all present the whole time. Then it moves them again while the plane is killed several
// times.
func TestMoveManyMachinesToMTLSAndBack(t *testing.T) { // R9, R20, R27
	tier.BeforeRelease(t)
	ctx := t.Context()
	dir := t.TempDir()
	binary, err := Build(ctx, dir, "planed")
	if err != nil {
		t.Fatal(err)
	}

	n := swarmSize(t)
	p, err := Prepare(ctx, binary, filepath.Join(dir, "data"), n, "--test-floor", "2s", "--check-interval", "15s", "--certificate-life", "60s")
	if err != nil {
		t.Fatal(err)
	}

	if err := p.Start(ctx); err != nil {
		t.Fatal(err)
	}
	defer func() { p.Kill() }()

	s, err := Run(p, 64, 15*time.Second)
	if err != nil {
		t.Fatal(err)
	}
	defer s.Stop()

	client, err := p.Client()
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()

	isStable := func(m wire.Machine) bool {
		return m.Presence == wire.Present && m.Requests.Rotate == nil && !m.Credential.NextPending && m.Credential.Generation > 1
	}
	is := func(kind string) func(wire.Machine) bool {
		return func(m wire.Machine) bool { return isStable(m) && m.Credential.Kind == kind }
	}
	await(t, client, n, isStable)
	s.Mark()
	watch := watchPresence(t, client)

	askKind(t, client, s, wire.KindMTLS)
	up := await(t, client, n, is(wire.KindMTLS))
	askKind(t, client, s, "")
	await(t, client, n, func(m wire.Machine) bool {
		return is(wire.KindMTLS)(m) && m.Credential.Generation == up[m.ID].Credential.Generation+1
	})
	began := time.Now()
	await(t, client, n, func(m wire.Machine) bool {
		// A certificate is valid for 60 s. If it expires more than 61 s after `began`, the machine
		// has renewed it since then.
		return is(wire.KindMTLS)(m) && m.Credential.ExpiresAt.After(began.Add(61*time.Second))
	})
	askKind(t, client, s, wire.KindBearer)
	await(t, client, n, is(wire.KindBearer))
	watch()
	t.Logf("%d machines moved to mTLS and back: longest time between two checks %v; %d checks answered, %d not",
		n, s.Widest(), s.Answered.Load(), s.Failed.Load())

	// Move them several times, and kill the plane each time.
	for _, kind := range []string{wire.KindMTLS, wire.KindBearer, wire.KindMTLS} {
		timeoutCtx, cancel := context.WithTimeout(ctx, 4*time.Second)
		askKind(t, client, s, kind)
		<-timeoutCtx.Done()
		cancel()
		if err := p.Kill(); err != nil {
			t.Fatal(err)
		}
		if err := p.Start(ctx); err != nil {
			t.Fatal(err)
		}
	}

	// The plane accepts a certificate before the machine makes it the current one, so wait for both the plane and the
	// machine.
	index := map[string]int{}
	for i, m := range s.Machines {
		index[m.ID] = i
	}

	rows := await(t, client, n, func(m wire.Machine) bool {
		return is(wire.KindMTLS)(m) && s.Machines[index[m.ID]].Certs.CurrentKey() != nil
	})
	for _, m := range s.Machines {
		if h := m.Certs.CurrentKey(); h == nil || !time.Now().Before(h.Expires) {
			t.Errorf("%s has credential %+v and no valid certificate", m.ID, rows[m.ID].Credential)
		}
	}

	checkMetrics(t, p)
}

// watchPresence fails the test if a machine becomes absent before the returned function is
// called.
func watchPresence(t *testing.T, client *planeclient.Client) func() {
	ctx, stop := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() {
		defer close(done)
		for ctx.Err() == nil {
			list, err := client.Machines(ctx, wire.MachineFilter{Presence: wire.Absent})
			if err == nil && len(list.Machines) > 0 {
				t.Errorf("%d machines are absent, for example %+v", len(list.Machines), list.Machines[0])
				return
			}
			select {
			case <-ctx.Done():
			case <-time.After(500 * time.Millisecond):
			}
		}
	}()

	return func() { stop(); <-done }
}

func askKind(t *testing.T, client *planeclient.Client, s *Swarm, kind string) {
	t.Helper()
	var g errgroup.Group
	g.SetLimit(8)

	for _, m := range s.Machines {
		g.Go(func() error {
			_, err := client.RequestCredentialRotation(t.Context(), m.ID, 0, kind)
			return err
		})
	}

	if err := g.Wait(); err != nil {
		t.Fatal(err)
	}
}
