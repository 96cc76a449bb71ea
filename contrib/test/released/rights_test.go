//go:build integration

package released

import (
	"bytes"
	"crypto/ed25519"
	"crypto/rand"
	"encoding/json"
	"encoding/pem"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/contrib/test/port"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/planed/store"
	"fleet.example/fleet/planed/store/bolt"
)

// workstation is a person's home directory, with a plane that the person owns.
type workstation struct {
	t         *testing.T
	home, url string
	data      string
	programs  string // directory that contains planed
	plane     *exec.Cmd
}

func (w *workstation) getenv(k string) string { return map[string]string{"HOME": w.home}[k] }

// run runs a program without a terminal, so it cannot ask the person anything.
func (w *workstation) run(program string, args ...string) (out string, exit int) {
	w.t.Helper()
	cmd := exec.CommandContext(w.t.Context(), program, args...)
	cmd.Env = []string{"HOME=" + w.home, "XDG_RUNTIME_DIR=" + port.SocketDir(w.t), "PATH=/usr/bin:/bin"}
	b, err := cmd.CombinedOutput()
	if err != nil && cmd.ProcessState == nil {
		w.t.Fatalf("starting the command: got %v, want it to run", err)
	}
	return string(b), cmd.ProcessState.ExitCode()
}

func (w *workstation) must(program string, args ...string) string {
	w.t.Helper()
	out, exit := w.run(program, args...)
	if exit != 0 {
		w.t.Fatalf("%s %s: exit %d: %s", filepath.Base(program), strings.Join(args, " "), exit, out)
	}
	return out
}

func (w *workstation) start() {
	w.t.Helper()
	addr := strings.TrimPrefix(w.url, "https://")
	var log bytes.Buffer
	w.plane = exec.Command(filepath.Join(w.programs, "planed"), "serve", "--data", w.data, "--listen", addr)
	w.plane.Stderr = &log
	if err := w.plane.Start(); err != nil {
		w.t.Fatal(err)
	}

	if err := port.Await(w.t.Context(), addr); err != nil {
		w.stop()
		w.t.Fatal(err, log.String())
	}
}

func (w *workstation) stop() {
	w.plane.Process.Signal(syscall.SIGTERM)
	w.plane.Wait()
}

// w.age replaces the login session by one that is an hour old.
func (w *workstation) age(fingerprint string) {
	w.t.Helper()
	w.stop()
	defer w.start()

	st, err := bolt.Open(filepath.Join(w.data, "plane.db"), bolt.Options{Offline: true})
	if err != nil {
		w.t.Fatal(err)
	}
	defer st.Close()

	session, then := secret.New("fs_"), time.Now().Add(-time.Hour)
	l := store.Login{Fingerprint: fingerprint, NewSessionDigest: session.Digest(), At: then, ExpiresAt: then.Add(12 * time.Hour)}
	if _, err := st.Login(w.t.Context(), l); err != nil {
		w.t.Fatal(err)
	}

	dirs := localstate.DirsOf(w.getenv)
	p, err := dirs.OpenPlane("")
	if err != nil {
		w.t.Fatal(err)
	}

	if _, err := dirs.SaveLogin(w.t.Context(), p.URL(), p.RootsPEM(), fingerprint, wire.LoginAnswer{
		SessionToken: session.Reveal(),
		Person:       "dana",
		Role:         wire.RoleOwner,
		ExpiresAt:    wire.Time{Time: l.ExpiresAt},
	}); err != nil {
		w.t.Fatal(err)
	}
}

func newKey(t *testing.T, path string) ssh.PublicKey {
	t.Helper()
	_, private, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}

	block, err := ssh.MarshalPrivateKey(private, "")
	if err != nil {
		t.Fatal(err)
	}

	pub, err := ssh.NewPublicKey(private.Public())
	if err != nil {
		t.Fatal(err)
	}

	for name, b := range map[string][]byte{path: pem.EncodeToMemory(block), path + ".pub": ssh.MarshalAuthorizedKey(pub)} {
		if err := os.WriteFile(name, b, 0o600); err != nil {
			t.Fatal(err)
		}
	}

	return pub
}

// newWorkstation creates a workstation and starts a new plane with the planed in the directory
// `programs`. It returns the fingerprint of the person's only key.
func newWorkstation(t *testing.T, programs string) (w *workstation, plane wire.PlaneInitResult, key string) {
	t.Helper()
	addr, err := port.Reserve()
	if err != nil {
		t.Fatal(err)
	}

	w = &workstation{t: t, home: t.TempDir(), programs: programs, url: "https://" + addr}
	w.data = filepath.Join(w.home, "plane")
	if err := os.Mkdir(filepath.Join(w.home, ".ssh"), 0o700); err != nil {
		t.Fatal(err)
	}

	key = ssh.FingerprintSHA256(newKey(t, filepath.Join(w.home, ".ssh", "id_ed25519")))
	if err := json.Unmarshal([]byte(w.must(filepath.Join(programs, "planed"), "init", "--data", w.data, "--url", w.url, "--owner", "dana", "--json")),
		&plane); err != nil {
		t.Fatal(err)
	}

	w.start()
	t.Cleanup(func() { w.stop() })
	return w, plane, key
}

// TestUnsignedChangesOfRightsNeedFreshLogin changes who can log in. The first release's fleet stands for a client that
// does not sign, which can do this only right after a login. The new fleet signs the change and needs no new login.
func TestUnsignedChangesOfRightsNeedFreshLogin(t *testing.T) { // R8
	old, now := First.Need(t).Bin, current(t)
	w, plane, key := newWorkstation(t, now)
	other := filepath.Join(w.home, "other")
	second := ssh.FingerprintSHA256(newKey(t, other))
	oldFleet, newFleet := filepath.Join(old, "fleet"), filepath.Join(now, "fleet")
	w.must(oldFleet, "login", w.url, "--ca-pin", plane.CAPin, "--invite-file", plane.InviteFile)
	w.must(oldFleet, "person", "key", "add", "dana", other+".pub")

	w.age(key)
	for _, args := range [][]string{
		{"person", "add", "mo", "--out", filepath.Join(w.home, "mo.invite")},
		{"token", "add", "ci", "--scope", "read", "--expires", "1h", "--out", filepath.Join(w.home, "ci.token")},
		{"person", "key", "rm", "dana", second},
	} {
		out, exit := w.run(oldFleet, args...)
		if exit != 9 || !strings.Contains(out, "login within the last ten minutes") || !strings.Contains(out, "hint: fleet login "+w.url+"\n") {
			t.Errorf("the released fleet, %s: exit %d: %s", strings.Join(args, " "), exit, out)
		}
		w.must(newFleet, args...)
	}
	w.must(oldFleet, "login", w.url)
	w.must(oldFleet, "person", "rm", "mo")

	// After a login, fleet prints the keys that were added recently, and how to remove them.
	w.must(newFleet, "person", "key", "add", "dana", other+".pub")
	if out := w.must(newFleet, "login", w.url); !strings.Contains(out, "if you did not add it, remove it: fleet person key rm dana "+second) {
		t.Errorf("the login does not name a new key: %s", out)
	}
	w.must(newFleet, "person", "key", "rm", "dana", second)

	// The new fleet remembers which key file was used to log in, so it can sign later changes without --key.
	w.must(newFleet, "person", "key", "add", "dana", other+".pub")
	w.must(newFleet, "person", "add", "dana", "--role", "owner", "--out", filepath.Join(w.home, "dana.invite"))
	w.must(newFleet, "login", w.url, "--key", other, "--invite-file", filepath.Join(w.home, "dana.invite"))
	w.age(second)
	w.must(newFleet, "token", "rm", "ci")
	if err := os.Remove(other); err != nil {
		t.Fatal(err)
	}
	if out, exit := w.run(newFleet, "person", "add", "mo", "--out", filepath.Join(w.home, "mo2.invite")); exit != 4 ||
		!strings.Contains(out, second) || !strings.Contains(out, "fleet login "+w.url+" --key FILE") {
		t.Errorf("without the key: exit %d: %s", exit, out)
	}
}

// TestSignedChangesWorkAcrossVersions changes who can log in an hour after the login, so fleet must sign the change.
// The plane of each version must accept the signature of the other version's fleet.
func TestSignedChangesWorkAcrossVersions(t *testing.T) { // R8
	old, now := Latest.Need(t).Bin, current(t)
	for planeDir, fleetDir := range map[string]string{old: now, now: old} {
		w, plane, key := newWorkstation(t, planeDir)
		fleet := filepath.Join(fleetDir, "fleet")
		w.must(fleet, "login", w.url, "--ca-pin", plane.CAPin, "--invite-file", plane.InviteFile)
		w.age(key)
		w.must(fleet, "person", "add", "mo", "--out", filepath.Join(w.home, "mo.invite"))
	}
}
