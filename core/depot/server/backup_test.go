package server

import (
	"bytes"
	"net/http"
	"os"
	"testing"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

func TestRestoredDepotServesOnlyMachinesAndTheInvitedKey(t *testing.T) { // R54
	f := newFixture(t)
	ctx := t.Context()
	reservation := f.reservation(1 << 20)
	output := depot.Object{Slot: depot.RandomSlot(), Stream: depot.StreamOutput}
	must(t, f.put(reservation, output, "some output"))
	must(t, f.Shelf("team").Put(ctx, reservation, "version", []byte("v1"), time.Time{}))
	var saved bytes.Buffer
	must(t, Backup(&saved, f.config.DataDir))
	if bytes.Contains(saved.Bytes(), []byte("some output")) {
		t.Error("the backup has output")
	}
	f.stop()
	f.config.DataDir = t.TempDir()
	invite := secret.New("fd_")
	if Restore(bytes.NewReader(saved.Bytes()[:1024]), f.config.DataDir, invite.Digest()) == nil {
		t.Error("half an archive counts as a whole one")
	}
	must(t, Restore(&saved, f.config.DataDir, invite.Digest()))
	f.start()

	admin := newSigner(t)
	reserve := func(by ssh.Signer) error {
		_, err := f.Reserve(ctx, need(by, wire.NamespaceRoom, time.Hour, 1))
		return err
	}
	refused := func(status int, err error) {
		t.Helper()
		if !depot.HasStatus(err, status) {
			t.Errorf("want %d, got %v", status, err)
		}
	}
	must(t, f.put(reservation, output, "late output"))
	_, err := f.ClaimRestore(ctx, invite, signerfile.FullAccessSigner(admin.PublicKey()).PublicKey)
	must(t, err)
	must(t, reserve(admin))
	_, err = f.ClaimRestore(ctx, secret.FromString("guess"), signerfile.FullAccessSigner(f.signer.PublicKey()).PublicKey)
	refused(http.StatusForbidden, err)
	refused(http.StatusForbidden, f.EndRestore(ctx, secret.FromString("guess")))
	refused(depot.StatusRestored, reserve(f.signer))
	refused(depot.StatusRestored, f.Shelf("team").Delete(ctx, reservation, "version"))
	refused(depot.StatusRestored, f.SendMemberList(ctx, nil, need(f.signer, wire.NamespaceDepotTeam, 0, 0).Sign))

	must(t, f.EndRestore(ctx, invite))
	must(t, reserve(f.signer))
	refused(http.StatusForbidden, reserve(admin))
	_, err = f.Shelf("team").Get(ctx, "version")
	must(t, err)
}

func TestRestoreKeepsTheDepotThatIsThere(t *testing.T) {
	f := newFixture(t)
	var own, other bytes.Buffer
	must(t, Backup(&own, f.config.DataDir))
	must(t, Backup(&other, newFixture(t).config.DataDir))
	must(t, f.Shelf("team").Put(t.Context(), f.reservation(1), "newer", []byte("v2"), time.Time{}))
	f.stop()
	if Restore(&other, f.config.DataDir, secret.Digest{}) == nil {
		t.Error("restored over another depot")
	}

	must(t, os.Remove(f.config.DataDir+"/"+identityFile))
	must(t, Restore(&own, f.config.DataDir, secret.Digest{}))
	f.start()
	_, err := f.Shelf("team").Get(t.Context(), "newer")
	must(t, err)
}
