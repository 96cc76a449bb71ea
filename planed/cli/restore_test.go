//go:build integration

package cli_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/contrib/test/pgtest"
	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/restore"
)

// rotated rotates the credential of the machine and returns the previous secret.
func (b *box) rotated(generation int) (before secret.Text) {
	b.p.t.Helper()
	next := secret.New("fm_")
	body := fmt.Sprintf(`{"generation":%d,"digest":%q}`, generation, next.Digest().Hex())
	if status, out, err := b.post(wire.PathRotate, b.secret, body); err != nil || status != http.StatusOK {
		b.p.t.Fatalf("request to PathRotate: got status %v, output %q, error %v; want status 200 and no error", status, string(out), err)
	}
	before, b.secret = b.secret, next
	b.mustCheckIn(dialIfRunning)
	return before
}

// auditCopy writes a copy of the audit log, like fleet audit --jsonl.
func (p *plane) auditCopy(c *planeclient.Client, name string) string {
	p.t.Helper()
	a, err := c.Audit(p.t.Context(), planeclient.AuditFilter{})
	if err != nil {
		p.t.Fatal(err)
	}

	var out strings.Builder
	for _, e := range a.Entries {
		b, err := json.Marshal(e)
		if err != nil {
			p.t.Fatal(err)
		}
		out.Write(append(b, '\n'))
	}

	path := filepath.Join(p.t.TempDir(), name)
	if err := os.WriteFile(path, []byte(out.String()), 0o600); err != nil {
		p.t.Fatal(err)
	}

	return path
}

// Machines that were deleted and persons that were locked after the backup stay
// deleted and locked. Machines that rotated once since the backup return by
// themselves. Those that cannot return are listed.
func TestRestoreAppliesLaterDeletionsAndLocks(t *testing.T) { // R21, R23
	t.Parallel()
	t.Run("file", func(t *testing.T) { restoreAndReplay(t, newPlane(t)) })
	t.Run("postgres", func(t *testing.T) {
		p := newPlane(t)
		db := pgtest.NewDatabase(t)
		p.migrate("--from", p.dsnFile(db.DSN()))
		restoreAndReplay(t, p)
		if state, err := db.SQL("SELECT state FROM plane"); err != nil || strings.TrimSpace(state) != "left" {
			t.Errorf("replicas can still use the previous database: %q, %v", state, err)
		}
	})
}

func restoreAndReplay(t *testing.T, p *plane) {
	owner := p.owner()
	boxes := map[string]*box{}
	for _, name := range []string{"stays", "deleted", "rotated", "twice"} {
		b := p.newBox()
		b.admit(owner, name)
		b.mustCheckIn(dialIfRunning)
		boxes[name] = b
	}

	inv, err := owner.Invite(t.Context(), wire.PersonRequest{Name: "mo", Role: wire.RoleMember})
	if err != nil {
		t.Fatal(err)
	}

	mo := newKey(t)
	if _, err := p.login(mo, inv.InvitationSecret); err != nil {
		t.Fatal(err)
	}

	waiting, err := owner.Invite(t.Context(), wire.PersonRequest{Name: "eve", Role: wire.RoleMember})
	if err != nil {
		t.Fatal(err)
	}

	ci, err := owner.CreateToken(t.Context(), wire.TokenRequest{Name: "ci", Scopes: []string{"read"}, ExpiresS: 3600})
	if err != nil {
		t.Fatal(err)
	}

	backup := filepath.Join(t.TempDir(), "backup.db")
	mustPlaned(t, "backup", "--data", p.dir, backup)

	if _, err := owner.Delete(t.Context(), boxes["deleted"].id); err != nil {
		t.Fatal(err)
	}
	before := boxes["rotated"].rotated(2)
	boxes["twice"].rotated(2)
	boxes["twice"].rotated(3)
	late := p.newBox()
	late.admit(owner, "late")
	late.mustCheckIn(dialIfRunning)
	if _, err := owner.LockPerson(t.Context(), "mo"); err != nil {
		t.Fatal(err)
	}
	if _, err := owner.DeleteToken(t.Context(), "ci"); err != nil {
		t.Fatal(err)
	}
	log := p.auditCopy(owner, "audit.jsonl")

	if _, errOut, exit := planed(t, "restore", "--data", p.dir, backup, "--replay-audit", log); exit != fault.Refused ||
		!strings.Contains(errOut, "stop planed") {
		t.Fatal("a running plane's store was replaced:", exit, errOut)
	}
	p.term()
	was, err := os.ReadFile(filepath.Join(p.dir, "plane.db"))
	if err != nil {
		t.Fatal(err)
	}
	refusals(t, p, backup, log)
	if now, err := os.ReadFile(filepath.Join(p.dir, "plane.db")); err != nil || string(now) != string(was) {
		t.Fatal("a restore that was refused changed the store", err)
	}

	out, errOut, exit := planed(t, "restore", "--data", p.dir, backup, "--replay-audit", log, "--json")
	var r restore.Report
	if err := json.Unmarshal([]byte(out), &r); err != nil || exit != 0 {
		t.Fatalf("json.Unmarshal: got output %v, stderr %q, error %v; want exit 0 and no error", out, errOut, err)
	}
	if !r.ChecksumVerified || r.BackupAt == nil || r.VoidedSessions != 2 || r.VoidedInvitations != 1 || r.FormerStorePath == "" {
		t.Errorf("restore report: got %+v, want a checked backup with 2 sessions, 1 invitation and the former store", r)
	}
	if got := r.Replayed; !slices.Equal(got.DeletedMachines, []string{boxes["deleted"].id}) || !slices.Equal(got.LockedPersons, []string{"mo"}) ||
		!slices.Equal(got.DeletedTokens, []string{"ci"}) || len(got.NotApplied) != 0 || len(got.LostMachines) != 2 ||
		got.LostMachines[0].Machine != boxes["twice"].id || got.LostMachines[1].Machine != late.id {
		t.Errorf("%+v", got)
	}
	if _, errOut, exit := planed(t, "check", "--data", p.dir); exit != 0 {
		t.Errorf("planed check: got exit %v, stderr %q; want exit 0", exit, errOut)
	}

	p.start()
	boxes["stays"].mustCheckIn(dialIfRunning)
	if status, _, e := boxes["deleted"].checkIn(dialIfRunning); status != http.StatusGone || e.Error.Code != wire.CodeRevoked {
		t.Error("a deleted machine works again:", status, e)
	}

	if status, _, _ := boxes["rotated"].checkIn(dialIfRunning); status != http.StatusUnauthorized {
		t.Errorf("checkIn: got status %v, want status 401", status)
	}

	boxes["rotated"].secret = before // the machine tries its previous secret
	boxes["rotated"].mustCheckIn(dialIfRunning)
	for _, b := range []*box{boxes["twice"], late} {
		if status, _, _ := b.checkIn(dialIfRunning); status != http.StatusUnauthorized {
			t.Errorf("checkIn: got status %v, want status 401", status)
		}
	}

	if _, err := owner.Whoami(t.Context()); fault.Of(err).ExitStatus != fault.NeedPerson {
		t.Error("an old session is still valid:", err)
	}
	if _, err := p.client(secret.FromString(ci.Secret)).Machines(t.Context(), wire.MachineFilter{}); fault.Of(err) == nil || fault.Of(err).ExitStatus != fault.NeedPerson {
		t.Error("a deleted token works:", err)
	}
	if _, err := p.login(mo, ""); fault.Of(err).ExitStatus != fault.NeedPerson {
		t.Error("a locked person logs in:", err)
	}

	if _, err := p.login(newKey(t), waiting.InvitationSecret); err == nil || fault.Of(err).ExitStatus != fault.NeedPerson {
		t.Errorf("login with an old invitation: got %v, want exit fault.NeedPerson", err)
	}
}

func TestRestoreRepeatsLoweredRole(t *testing.T) {
	t.Parallel()
	p := newPlane(t)
	owner := p.owner()
	invited, err := owner.Invite(t.Context(), wire.PersonRequest{Name: "mo", Role: wire.RoleOwner})
	if err != nil {
		t.Fatal(err)
	}

	key := newKey(t)
	if _, err := p.login(key, invited.InvitationSecret); err != nil {
		t.Fatal(err)
	}

	backup := filepath.Join(t.TempDir(), "backup.db")
	mustPlaned(t, "backup", "--data", p.dir, backup)
	if _, err := owner.SetRole(t.Context(), "mo", wire.RoleOperator); err != nil {
		t.Fatal(err)
	}

	log := p.auditCopy(owner, "audit.jsonl")
	p.term()
	mustPlaned(t, "restore", "--data", p.dir, backup, "--replay-audit", log)
	p.start()

	mo, err := p.login(key, "")
	if err != nil {
		t.Fatal(err)
	}

	if who, err := mo.Whoami(t.Context()); err != nil || who.Role != wire.RoleOperator {
		t.Errorf("Whoami: got who %+v, error %v; want who.Role = wire.RoleOperator and no error", who, err)
	}
}

// The stolen key was removed after the backup was made. In the backup, it is the only key of the only owner, so the
// restore cannot repeat the removal.
func TestRestoreNamesCommandAgainstStolenOwnerKey(t *testing.T) {
	t.Parallel()
	p := newPlane(t)
	stolen := newKey(t)
	if _, err := p.login(stolen, p.invite); err != nil {
		t.Fatal(err)
	}

	backup := filepath.Join(t.TempDir(), "backup.db")
	mustPlaned(t, "backup", "--data", p.dir, backup)
	recovery := []string{"recover-owner", "--data", p.dir, "--lock-others"}
	file, errOut, exit := planed(t, recovery...)
	if exit != 0 || !strings.Contains(errOut, "Create a new token for each job that used one of them") {
		t.Fatalf(`planed: got exit %v, stderr %q; want exit 0 and text containing "Create a new token for each job that used one of them"`, exit, errOut)
	}

	invitation, err := os.ReadFile(strings.TrimSpace(file))
	if err != nil {
		t.Fatal(err)
	}

	owner, err := p.login(newKey(t), strings.TrimSpace(string(invitation)))
	if err != nil {
		t.Fatal(err)
	}

	log := p.auditCopy(owner, "audit.jsonl")
	p.term()
	out, errOut, exit := planed(t, "restore", "--data", p.dir, backup, "--replay-audit", log)
	if exit != 0 || !strings.Contains(out, "planed recover-owner --lock-others") {
		t.Fatalf(`planed restore: got exit %v, stdout %q, stderr %q; want exit 0 and stdout containing "planed recover-owner --lock-others"`, exit, out, errOut)
	}

	mustPlaned(t, recovery...)
	p.start()
	if _, err := p.login(stolen, ""); err == nil || fault.Of(err).ExitStatus != fault.NeedPerson {
		t.Errorf("login with the stolen key: got %v, want exit fault.NeedPerson", err)
	}
}

// A person was removed after the backup was made. The person still owns machines in the backup, so the restore locks
// the person. The audit log also has changes to a new person with the same name. Replaying them must not undo the
// lock.
func TestRestoreKeepsRemovedPersonOutAfterNameIsReused(t *testing.T) { // R23
	t.Parallel()
	p := newPlane(t)
	owner := p.owner()
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	join := func(name string, key ssh.Signer) {
		inv, err := owner.Invite(t.Context(), wire.PersonRequest{Name: name, Role: wire.RoleMember})
		must(nil, err)
		must(p.login(key, inv.InvitationSecret))
	}
	removed := newKey(t)
	join("mo", removed)
	b := p.newBox()
	b.admit(owner, "box")
	must(owner.TransferMachine(t.Context(), b.id, wire.TransferRequest{ToOwner: "mo"}))
	backup := filepath.Join(t.TempDir(), "backup.db")
	mustPlaned(t, "backup", "--data", p.dir, backup)

	join("eve", newKey(t))
	must(owner.TransferMachine(t.Context(), b.id, wire.TransferRequest{ToOwner: "eve"}))
	must(owner.RemovePerson(t.Context(), "mo"))
	join("mo", newKey(t))
	must(owner.LockPerson(t.Context(), "mo"))
	must(owner.UnlockPerson(t.Context(), "mo"))
	log := p.auditCopy(owner, "audit.jsonl")
	p.term()
	mustPlaned(t, "restore", "--data", p.dir, backup, "--replay-audit", log)
	p.start()
	if _, err := p.login(removed, ""); err == nil || fault.Of(err).ExitStatus != fault.NeedPerson {
		t.Errorf("login of the removed user: got %v, want exit fault.NeedPerson", err)
	}
}

// refusals tests restores that are refused and must change nothing.
func refusals(t *testing.T, p *plane, backup, log string) {
	t.Helper()
	copyOf := func(name string, change func([]byte) []byte) string {
		b, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		path := filepath.Join(t.TempDir(), filepath.Base(name))
		if err := os.WriteFile(path, change(b), 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}

	lines := func(f func([]string) []string) func([]byte) []byte {
		return func(b []byte) []byte { return []byte(strings.Join(f(strings.SplitAfter(string(b), "\n")), "")) }
	}
	altered := copyOf(backup, func(b []byte) []byte { b[len(b)/2] ^= 1; return b })

	sum, err := os.ReadFile(backup + restore.SumSuffix)
	if err != nil {
		t.Fatal(err)
	}

	if err := os.WriteFile(altered+restore.SumSuffix, sum, 0o600); err != nil {
		t.Fatal(err)
	}

	other := newPlane(t)
	otherLog := other.auditCopy(other.owner(), "other.jsonl")
	for name, c := range map[string]struct {
		args []string
		exit int
		says string
	}{
		"without both flags":  {[]string{backup}, fault.Usage, "--accept-lost-deletions"},
		"with both flags":     {[]string{backup, "--replay-audit", log, "--accept-lost-deletions"}, fault.Usage, "use either"},
		"altered":             {[]string{altered, "--accept-lost-deletions"}, fault.Refused, "checksum"},
		"no backup":           {[]string{log, "--accept-lost-deletions"}, fault.Refused, "cannot be restored"},
		"missing":             {[]string{backup + "x", "--accept-lost-deletions"}, fault.Failure, "no such file"},
		"another plane's log": {[]string{backup, "--replay-audit", otherLog}, fault.Refused, ""},
		"a log with a gap": {[]string{backup, "--replay-audit", copyOf(log, lines(func(l []string) []string {
			return slices.Delete(l, len(l)-3, len(l)-2)
		}))}, fault.Refused, "follows entry"},
		"a log with an altered entry": {[]string{backup, "--replay-audit", copyOf(log, lines(func(l []string) []string {
			l[len(l)-2] = strings.Replace(l[len(l)-2], "token.delete", "token.create", 1)
			return l
		}))}, fault.Refused, "altered"},
		"a log from before the backup": {[]string{backup, "--replay-audit", copyOf(log, lines(func(l []string) []string { return l[:2] }))},
			fault.Refused, "the last entry in the backup"},
		"a log of something else": {[]string{backup, "--replay-audit", copyOf(log, func([]byte) []byte { return []byte("hello\n") })},
			fault.Refused, "line 1"},
	} {
		_, errOut, exit := planed(t, append([]string{"restore", "--data", p.dir}, c.args...)...)
		if exit != c.exit || !strings.Contains(errOut, c.says) {
			t.Errorf("%s: exit %d, %s", name, exit, errOut)
		}
	}
}

// A plane refuses to use a backup file as its store. A restore without a copy of
// the audit log warns that machines and tokens that were deleted since the backup
// work again.
func TestBackupMustBeRestoredBeforeUse(t *testing.T) { // R23
	t.Parallel()
	p := newPlane(t)
	owner := p.owner()
	b := p.newBox()
	b.admit(owner, "web")
	b.mustCheckIn(dialIfRunning)

	backup := filepath.Join(t.TempDir(), "backup.db")
	mustPlaned(t, "backup", "--data", p.dir, backup)
	p.kill()
	db := filepath.Join(p.dir, "plane.db")

	raw, err := os.ReadFile(backup)
	if err != nil {
		t.Fatal(err)
	}

	if err := os.WriteFile(db, raw, 0o600); err != nil {
		t.Fatal(err)
	}
	if _, errOut, exit := planed(t, "serve", "--data", p.dir, "--listen", "127.0.0.1:0"); exit == 0 || !strings.Contains(errOut, "is a backup of") {
		t.Fatalf(`planed serve: got exit %v, stderr %q; want exit other than 0 and stderr containing "is a backup of"`, exit, errOut)
	}
	if err := os.Remove(db); err != nil { // the store is completely lost
		t.Fatal(err)
	}

	out, errOut, exit := planed(t, "restore", "--data", p.dir, backup, "--accept-lost-deletions")
	if exit != 0 || !strings.Contains(out, "work again") || !strings.Contains(out, "ago, audit entry") {
		t.Fatalf(`planed restore: got stdout %q, stderr %q, exit %v; want exit 0, stdout containing "work again" and "ago, audit entry"`, out, errOut, exit)
	}

	p.start()
	b.mustCheckIn(dialIfRunning)
	if left, _ := filepath.Glob(filepath.Join(p.dir, ".restore-*")); len(left) > 0 {
		t.Errorf("left = %v, want nothing", left)
	}
}
