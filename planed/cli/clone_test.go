//go:build integration

package cli_test

import (
	"net/http"
	"testing"
	"time"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/protocol/wire"
)

// If two machines share one identity, the plane suspects a clone after at most three check-ins from each, and the
// suspicion survives a restart of the plane. After a credential rotation, only one of the machines keeps the
// identity, and the other is refused.
func TestCloneIsSuspectedUntilRotation(t *testing.T) { // R28
	t.Parallel()
	p := newPlane(t)
	key := newKey(t)
	owner, err := p.login(key, p.invite)
	if err != nil {
		t.Fatal(err)
	}

	first := p.newBox()
	first.admit(owner, "web")
	suspected := func() bool {
		t.Helper()
		m, err := owner.Machine(t.Context(), first.id)
		if err != nil {
			t.Fatal(err)
		}
		if m.CloneSuspected && m.Accepting {
			t.Error("a suspected clone accepts work")
		}
		return m.CloneSuspected
	}

	for range 4 {
		first.mustCheckIn(dialIfRunning)
	}

	first.instance, first.seq, first.mark = "i2", 0, "" // agentd restarts
	for range 3 {
		first.mustCheckIn(dialIfRunning)
	}

	if suspected() {
		t.Fatal("a clone is suspected after a restart")
	}

	copied := *first
	copied.instance, copied.seq, copied.mark = "i3", 0, ""
	n := 0
	for ; n < 3 && !suspected(); n++ {
		copied.mustCheckIn(dialIfRunning)
		first.mustCheckIn(dialIfRunning)
	}

	if !suspected() {
		t.Fatal("the clone was not detected")
	}

	a, err := owner.Audit(t.Context(), planeclient.AuditFilter{})
	if err != nil {
		t.Fatal(err)
	}

	noted := 0
	for _, e := range a.Entries {
		if e.Action == "machine.clone_suspected" {
			noted++
		}
	}

	if noted != 1 {
		t.Errorf("noted %d times", noted)
	}

	p.kill()
	p.start()
	if !suspected() {
		t.Fatal("the suspicion was lost when the plane restarted")
	}

	first.rotated(2)
	if suspected() {
		t.Error("a clone is still suspected after the rotation")
	}

	if status, _, e := copied.checkIn(dialIfRunning); status != http.StatusConflict || e.Error.Code != wire.CodeBehind {
		t.Error("the clone is not refused:", status, e)
	}

	for range 4 {
		first.mustCheckIn(dialIfRunning)
	}

	if suspected() {
		t.Error("a clone is suspected again")
	}
}

// A machine that was reverted to a snapshot of its memory repeats old sequence
// numbers. The plane must still accept its check-ins.
func TestRevertedMachineStaysPresent(t *testing.T) { // R28
	t.Parallel()
	p := newPlane(t)
	owner := p.owner()
	b := p.newBox()
	b.admit(owner, "web")
	b.mustCheckIn(dialIfRunning)

	snapshot := *b
	for range 50 {
		b.mustCheckIn(dialIfRunning)
	}

	last := func() wire.Machine {
		t.Helper()
		m, err := owner.Machine(t.Context(), b.id)
		if err != nil {
			t.Fatal(err)
		}
		return m
	}

	before := last()
	*b = snapshot
	for !time.Now().Truncate(time.Millisecond).After(before.LastCheck.Time) { // wait for the next millisecond, because the API truncates times
	}

	b.mustCheckIn(dialIfRunning)
	b.mustCheckIn(dialIfRunning)
	if m := last(); !m.LastCheck.After(before.LastCheck.Time) || m.CloneSuspected {
		t.Fatalf("%v, then %v; suspected: %v", before.LastCheck, m.LastCheck, m.CloneSuspected)
	}

	stopping := `{"name":"box","lifecycle":{"state":"stopping","reason":"person"},"readiness":{"blockers":[]}}`
	b.mustCheckIn(stopping)
	if m := last(); m.Lifecycle.State != wire.LifecycleStopped {
		t.Errorf("the check changed nothing: %+v", m.Lifecycle)
	}
}
