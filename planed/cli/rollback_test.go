//go:build integration

package cli_test

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/client/receipt"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

// witness returns a client that keeps its receipt in a file, as fleet does.
func (p *plane) witness(session secret.Text, file string) *planeclient.Client {
	p.t.Helper()
	c, err := planeclient.New(planeclient.Options{URL: p.url, RootsPEM: p.roots, Token: session, RollbackReceipts: receipt.Open(file)})
	if err != nil {
		p.t.Fatal(err)
	}
	return c
}

func TestRollbackIsNoticedAndReplayed(t *testing.T) {
	t.Parallel()
	p := newPlane(t)
	key, receiptFile := newKey(t), filepath.Join(t.TempDir(), "receipt")
	if _, err := p.login(key, p.invite); err != nil {
		t.Fatal(err)
	}

	session := p.session(t, key)
	isReported := func() bool {
		t.Helper()
		workstation := p.witness(session, receiptFile)
		defer workstation.Close()
		overview, err := workstation.Overview(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		return overview.StoreRollback != nil
	}

	recoverWith := func(wantExit int, words string, flags ...string) {
		t.Helper()
		out, errOut, exit := planed(t, append([]string{"recover-rollback", "--data", p.dir}, flags...)...)
		if exit != wantExit || !strings.Contains(out+errOut, words) {
			t.Fatalf("recover-rollback %q: exit %d, want %d and %q:\n%s%s", flags, exit, wantExit, words, out, errOut)
		}
	}

	stolen := p.newBox()
	stolen.admit(p.client(session), "stolen")
	retired := p.newBox()
	retired.admit(p.client(session), "retired")
	kept := p.newBox()
	kept.admit(p.client(session), "kept")

	submit := func(id string) {
		order := &wire.OrderSubmission{MachineID: kept.id, ID: id, ContentDigest: secret.FromString(id).Digest().Hex(), SealedOrder: []byte("age-encryption.org/v1\n" + id)}
		order.ExpiresAt.Time = time.Now().Add(time.Hour)
		if _, err := p.client(session).SubmitOrder(t.Context(), order); err != nil {
			t.Fatal(err)
		}
	}

	for _, id := range []string{"mistake", "second-mistake", "wanted"} {
		submit(id)
	}

	wantVoided := func(want ...string) {
		t.Helper()
		overview, err := p.client(session).Overview(t.Context())
		var got []string
		for _, batch := range overview.FailedBatches {
			got = append(got, fmt.Sprint(batch.ID, ":", batch.VoidedByRestore))
		}
		if slices.Sort(got); err != nil || !slices.Equal(got, want) {
			t.Errorf("want the cancelled orders %v to need attention, got %v, %v", want, got, err)
		}
	}

	backup := filepath.Join(t.TempDir(), "backup.db")
	if _, errOut, exit := planed(t, "backup", "--data", p.dir, backup); exit != 0 {
		t.Fatal(errOut)
	}

	isReported()
	p.kill()
	storeFile := filepath.Join(p.dir, "plane.db")
	snapshot, err := os.ReadFile(storeFile)
	if err != nil {
		t.Fatal(err)
	}

	p.start()
	if isReported() {
		t.Fatal("a crash counts as a rollback")
	}
	recoverWith(fault.Refused, "no unresolved rollback", "--accept-lost-deletions")

	workstation := p.witness(session, receiptFile)
	if _, err := workstation.Delete(t.Context(), stolen.id); err != nil {
		t.Fatal(err)
	}

	if _, err := workstation.CancelOrder(t.Context(), kept.id, "mistake"); err != nil {
		t.Fatal(err)
	}

	workstation.Close()
	survivor := p.auditCopy(p.client(session), "audit.jsonl")
	if _, err := p.client(session).Delete(t.Context(), retired.id); err != nil {
		t.Fatal(err)
	}

	if _, err := p.client(session).CancelOrder(t.Context(), kept.id, "second-mistake"); err != nil {
		t.Fatal(err)
	}

	complete := p.auditCopy(p.client(session), "complete.jsonl")
	p.term()
	if err := os.WriteFile(storeFile, snapshot, 0o600); err != nil {
		t.Fatal(err)
	}

	p.start()
	for _, name := range []string{"one", "two", "three"} { // the new log outgrows the lost one
		p.newBox().admit(p.client(session), name)
	}

	if !isReported() {
		t.Fatal("the plane does not notice that it lost the workstation's last change")
	}
	submit("later")

	other := newPlane(t)
	recoverWith(fault.Refused, "--replay-audit FILE")
	recoverWith(fault.Refused, "another plane", "--replay-audit", other.auditCopy(other.owner(), "foreign.jsonl"))
	recoverWith(fault.Refused, "none of the lost entries", "--replay-audit", p.auditCopy(p.client(session), "new.jsonl"))
	recoverWith(0, "deleted      "+stolen.id, "--replay-audit", survivor)
	if status, _, _ := stolen.checkIn(dialIfRunning); status != http.StatusGone {
		t.Errorf("the deleted machine gets status %d, want 410", status)
	}

	if _, err := p.client(session).Whoami(t.Context()); fault.CodeOf(err) != wire.CodeLoginRequired {
		t.Errorf("the old session must be invalid, got %v", err)
	}
	if session = p.session(t, key); isReported() {
		t.Error("the rollback is still reported after the recovery")
	}

	wantVoided("second-mistake:1", "wanted:1")
	recoverWith(fault.Refused, "already replayed", "--replay-audit", survivor)
	recoverWith(0, "deleted      "+retired.id, "--replay-audit", complete)
	if status, _, _ := retired.checkIn(dialIfRunning); status != http.StatusGone {
		t.Errorf("after the complete log, the deleted machine gets status %d, want 410", status)
	}

	wantVoided("wanted:1")
	recoverWith(fault.Refused, "already replayed", "--replay-audit", complete)
	if isReported() { // this also shows that the new login is still valid
		t.Error("the complete log counts as a rollback")
	}

	p.term()
	if _, errOut, exit := planed(t, "restore", "--data", p.dir, backup, "--accept-lost-deletions"); exit != 0 {
		t.Fatal(errOut)
	}
	p.start()
	if session = p.session(t, key); isReported() {
		t.Error("a finished restore counts as a rollback")
	}
	wantVoided("mistake:1", "second-mistake:1", "wanted:1")

	p.term()
	if err := os.Remove(storeFile + ".before-restore"); err != nil {
		t.Fatal(err)
	}
	if _, errOut, exit := planed(t, "restore", "--data", p.dir, backup, "--replay-audit", complete); exit != 0 {
		t.Fatal(errOut)
	}
	p.start()
	session = p.session(t, key)
	wantVoided("wanted:1")
}

func TestMachineWitnessesRollback(t *testing.T) {
	t.Parallel()
	p := newPlane(t)
	b := p.newBox()
	owner := p.owner()
	b.admit(owner, "witness")
	b.receipt = wire.NoReceipt
	b.mustCheckIn(dialIfRunning)
	p.term()
	storeFile := filepath.Join(p.dir, "plane.db")
	snapshot, err := os.ReadFile(storeFile)
	if err != nil {
		t.Fatal(err)
	}

	p.start()
	p.newBox().admit(owner, "lost")
	p.term()
	p.start() // a new process issues a receipt for its current head
	b.mustCheckIn(dialIfRunning)
	if p.status().StoreRolledBack {
		t.Fatal("a restart counts as a rollback")
	}

	p.term()
	if err := os.WriteFile(storeFile, snapshot, 0o600); err != nil {
		t.Fatal(err)
	}
	p.start()
	if p.status().StoreRolledBack {
		t.Fatal("the plane reports a rollback before any witness has spoken")
	}
	b.checkIn(dialIfRunning)
	if !p.status().StoreRolledBack {
		t.Error("the plane ignores a machine's receipt for an entry that it lost")
	}
}

func TestSinkOfEarlierPlaneIsNoRollback(t *testing.T) {
	t.Parallel()
	earlier := newPlane(t)
	sink := earlier.auditCopy(earlier.owner(), "audit.jsonl")
	if p := newPlane(t, "--audit-sink", sink); p.status().StoreRolledBack {
		t.Error("a new plane takes its predecessor's log for a rollback")
	}
	if _, err := os.Stat(sink + ".before-restore.1"); err != nil {
		t.Errorf("the earlier log must be preserved: %v", err)
	}
}
