package restore

import (
	"archive/tar"
	"bytes"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/restoremark"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/datadir"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/store"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newPlane(t *testing.T, created time.Time) (dir string) {
	dir = filepath.Join(t.TempDir(), "data")
	_, err := datadir.Init(t.Context(), datadir.InitOptions{Dir: dir, URL: "https://localhost", Owner: "dana", Now: created})
	must(t, err)
	return dir
}

func openStore(t *testing.T, dir string) store.Store {
	st, err := datadir.OpenStore(dir, false)
	must(t, err)
	t.Cleanup(func() { st.Close() })
	return st
}

func save(t *testing.T, dir string, st store.Store) []byte {
	var part bytes.Buffer
	must(t, WritePlaneBackup(t.Context(), &part, dir, st, time.Now()))
	return part.Bytes()
}

var local = machine.Requester{AuditActor: "local:test", HasOwnerRole: true}

// addUser adds a user whose key has the user's name as its fingerprint.
func addUser(t *testing.T, st store.Store, name string) {
	_, err := st.ChangePerson(t.Context(), store.PersonChange{
		By:         local,
		At:         time.Now(),
		PersonName: name,
		Role:       wire.RoleOwner,
		AccessKeys: []store.AccessKey{{Fingerprint: name, Key: name}},
	})
	must(t, err)
}

func TestUnpackAcceptsOnlyPlaneFiles(t *testing.T) { // R54
	for name, want := range map[string]bool{datadir.FilePlane: true, "owner.invite": false, "x/plane.json": false, "../plane.json": false} {
		var part bytes.Buffer
		archive := tar.NewWriter(&part)
		must(t, archive.WriteHeader(&tar.Header{Name: name}))
		must(t, archive.WriteHeader(&tar.Header{Name: PartStore}))
		must(t, archive.Close())
		if err := unpack(&part, filepath.Join(t.TempDir(), "unpacked")); (err == nil) != want {
			t.Errorf("%s: got %v", name, err)
		}
	}
}

func TestRunVerifiesRootAndChecksum(t *testing.T) { // R54
	now := time.Now()
	dir, unpacked := newPlane(t, now), t.TempDir()
	part := save(t, dir, openStore(t, dir))
	must(t, unpack(bytes.NewReader(part), unpacked))
	backup := filepath.Join(unpacked, PartStore)

	run := func(what, code string, o Options) {
		t.Helper()
		o.BackupFile = backup
		o.SkipReplay = true
		o.Now = time.Now
		if _, err := Run(t.Context(), o); fault.CodeOf(err) != code {
			t.Errorf("%s: got %v, want code %q", what, err, code)
		}
	}

	run("own root", "", Options{Dir: unpacked})
	other := newPlane(t, now.Add(time.Hour))
	run("other plane", "other_root", Options{Dir: other})
	run("other plane, accepted", "", Options{Dir: other, AcceptOtherRoot: true})

	for age, code := range map[time.Duration]string{time.Hour: "other_root", -time.Hour: ""} {
		rotated := newPlane(t, now.Add(-age))
		_, err := datadir.UpdatePlaneConfig(rotated, func(p *datadir.PlaneConfig) { p.CreatedAt.Time = now })
		must(t, err)
		run("root older by "+age.String(), code, Options{Dir: rotated})
	}

	must(t, os.WriteFile(backup+SumSuffix, []byte(strings.Repeat("0", 64)), 0o600))
	run("wrong checksum", "backup_altered", Options{Dir: unpacked})
}

func TestRestoredPlaneIsLockedAndForgetsSessions(t *testing.T) { // R54, R55
	ctx, now := t.Context(), time.Now()
	dir := newPlane(t, now)
	st := openStore(t, dir)
	addUser(t, st, "mo")
	session, invitation := secret.New("fs_").Digest(), secret.New("fi_").Digest()
	_, err := st.Login(ctx, store.Login{Fingerprint: "mo", NewSessionDigest: session, At: now, ExpiresAt: now.Add(time.Hour)})
	must(t, err)
	must(t, st.Invite(ctx, store.Invitation{Digest: invitation, InvitedPerson: "zoe", Role: wire.RoleOwner, At: now, ExpiresAt: now.Add(time.Hour)}))

	before, err := st.Timeline(ctx)
	must(t, err)
	part := save(t, dir, st)
	for unlocks, want := range map[secret.Digest]error{{}: nil, {1}: restoremark.ErrRestored} {
		into := t.TempDir()
		_, err := RestorePlaneBackup(ctx, bytes.NewReader(part), PlaneRestoreOptions{Dir: into, UnlockSecretDigest: unlocks, Now: time.Now})
		must(t, err)
		if err := restoremark.ForDataDir(into).CheckKeyAdmitted("mo"); !errors.Is(err, want) {
			t.Errorf("lock: got %v, want %v", err, want)
		}

		restored := openStore(t, into)
		if _, err := restored.Principal(ctx, session, now); !errors.Is(err, store.ErrNotFound) {
			t.Errorf("session: got %v", err)
		}

		if _, err := restored.PersonForLogin(ctx, "zoe", invitation, now); !errors.Is(err, store.ErrLoginRefused) {
			t.Errorf("invitation: got %v", err)
		}
		if after, err := restored.Timeline(ctx); after.EpochMilli <= before.EpochMilli {
			t.Errorf("earlier receipts still count: got %+v, %v", after, err)
		}
	}
}

func TestRestoreReplaysRemovalsFromIntactLog(t *testing.T) { // R23, R54
	ctx, now := t.Context(), time.Now()
	dir := newPlane(t, now)
	st := openStore(t, dir)
	users := []string{"kept", "locked", "removed", "keyless"}
	for _, name := range users {
		addUser(t, st, name)
	}
	token := secret.New("ft_").Digest()
	must(t, st.CreateToken(ctx, store.Token{Name: "ci", Owner: "kept", CreatedAt: now, ExpiresAt: now.Add(time.Hour)}, token, local))
	admitted, err := st.Admit(ctx, machine.Admission{By: machine.Requester{Person: "kept"}, Installation: secret.Digest{1}, CredentialDigest: secret.Digest{2}}, now)
	must(t, err)
	part := save(t, dir, st)

	for _, change := range []store.PersonChange{{PersonName: "locked", Lock: true}, {PersonName: "removed", Remove: true}, {PersonName: "keyless", RemoveKey: "keyless"}} {
		change.By, change.At = local, now
		_, err := st.ChangePerson(ctx, change)
		must(t, err)
	}
	_, err = st.DeleteToken(ctx, "ci", local, now)
	must(t, err)
	late, err := st.Admit(ctx, machine.Admission{By: machine.Requester{Person: "kept"}, Installation: secret.Digest{3}, CredentialDigest: secret.Digest{4}}, now)
	must(t, err)
	for _, id := range []string{admitted.Row.ID, late.Row.ID} {
		_, err = st.EditMachine(ctx, id, store.MachineChange{By: local, At: now, Delete: true})
		must(t, err)
	}
	page, err := st.Audit(ctx, store.AuditFilter{Limit: 100})
	must(t, err)
	var log strings.Builder
	for _, e := range page.Entries {
		must(t, json.NewEncoder(&log).Encode(e))
	}

	into := t.TempDir()
	restore := func(log string) error {
		_, err := RestorePlaneBackup(ctx, bytes.NewReader(part), PlaneRestoreOptions{Dir: into, UnlockSecretDigest: secret.Digest{1}, AuditLogToReplay: strings.NewReader(log), Now: time.Now})
		return err
	}

	for name, broken := range map[string]string{
		"altered":   strings.Replace(log.String(), "person.lock", "person.look", 1),
		"truncated": strings.SplitAfter(log.String(), "\n")[0],
	} {
		if err := restore(broken); fault.CodeOf(err) != "audit_broken" {
			t.Errorf("%s log: got %v", name, err)
		}
	}

	if restoremark.ForDataDir(into).CheckKeyAdmitted("") == nil {
		t.Error("an unfinished restore leaves the plane unlocked")
	}

	must(t, restore(log.String()))
	restored := openStore(t, into)
	for _, name := range users {
		if _, err := restored.PersonForLogin(ctx, name, secret.Digest{}, now); (err == nil) != (name == "kept") {
			t.Errorf("login of %s user: got %v", name, err)
		}
	}

	if _, err := restored.Principal(ctx, token, now); !errors.Is(err, store.ErrNotFound) {
		t.Errorf("the deleted token: got %v, want %v", err, store.ErrNotFound)
	}
	if restored.CountMachines() != 0 {
		t.Error("the deleted machine is back")
	}
	if _, err := restored.Machine(ctx, late.Row.ID); !errors.As(err, new(*store.MachineDeletedError)) { // R57
		t.Errorf("got %v for a machine that was admitted and deleted after the backup, want its tombstone", err)
	}
	if problems, err := restored.Verify(ctx); err != nil || len(problems) > 0 {
		t.Errorf("the store is inconsistent: %v, %v", problems, err)
	}
}

func TestRecoveryRequiresLogOrConsentAndVoidsSessions(t *testing.T) { // R55
	ctx, now := t.Context(), time.Now()
	st := openStore(t, newPlane(t, now))
	addUser(t, st, "mo")
	session := secret.New("fs_").Digest()
	_, err := st.Login(ctx, store.Login{Fingerprint: "mo", NewSessionDigest: session, At: now, ExpiresAt: now.Add(time.Hour)})
	must(t, err)

	_, err = st.RecordRollback(ctx, store.RollbackEvidence{Epoch: time.Now().UnixMilli(), LostEntrySeq: 99}, now)
	must(t, err)
	for _, accept := range []bool{false, true} {
		if _, err := RecoverRollback(ctx, st, RecoverySource{SkipReplay: accept}, now); (err == nil) != accept {
			t.Errorf("accept %t: got %v", accept, err)
		}
		if _, err := st.Principal(ctx, session, now); (err == nil) == accept {
			t.Errorf("accept %t: session: got %v", accept, err)
		}
	}
}
