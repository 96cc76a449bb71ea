package cli

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/x509"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/admin"
	"fleet.example/fleet/planed/audit"
	"fleet.example/fleet/planed/ca"
	"fleet.example/fleet/planed/datadir"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/rotation"
)

// unreadablePlane cannot say which machines are behind on its roots.
type unreadablePlane struct{ admin.Maintenance }

func (unreadablePlane) MachinesBehindOnRoots(context.Context) (admin.MachineSample, error) {
	return admin.MachineSample{}, errors.New("cannot read the store")
}

func TestRenewalRefusesIfMachinesAreUnknown(t *testing.T) { // R26
	if checkMachinesOnCurrentRoot(t.Context(), unreadablePlane{}) == nil {
		t.Error("got no error")
	}
}

// caDir is the data directory of a stopped plane.
type caDir struct {
	t    *testing.T
	path string
}

func (d caDir) must(err error) {
	d.t.Helper()
	if err != nil {
		d.t.Fatal(err)
	}
}

func (d caDir) file(name string) string { return filepath.Join(d.path, name) }

func (d caDir) authority() (*ca.Authority, error) {
	p, err := datadir.LoadPlaneConfig(d.path)
	d.must(err)
	return datadir.LoadAuthority(d.path, p)
}

func (d caDir) expire() {
	a, err := d.authority()
	d.must(err)
	key, err := datadir.OpenRootKey(d.t.Context(), d.path, "")
	d.must(err)

	a.Intermediate.NotAfter = time.Now().Add(-time.Hour)
	der, err := x509.CreateCertificate(rand.Reader, a.Intermediate, a.Root, a.Intermediate.PublicKey, key)
	d.must(err)
	d.must(os.WriteFile(d.file("intermediate.pem"), ca.EncodeCert(&x509.Certificate{Raw: der}), 0o644))
}

func (d caDir) loseKey()    { d.must(os.Remove(d.file("intermediate.key"))) }
func (d caDir) damage()     { d.must(os.WriteFile(d.file("intermediate.pem"), []byte("damaged"), 0o644)) }
func (d caDir) moveNewKey() { d.must(os.Remove(d.file(datadir.FileNextRootKey))) }

func (d caDir) mismatchKey() {
	other, err := os.ReadFile(d.file("root.key"))
	d.must(err)
	d.must(os.WriteFile(d.file("intermediate.key"), other, 0o600))
}

func (d caDir) newRoot() {
	_, err := datadir.CreateNextRoot(d.path, d.file(datadir.FileNextRootKey), time.Now())
	d.must(err)
}

func (d caDir) replaceRoot() {
	d.newRoot()
	d.must(datadir.SwitchToNextRoot(d.path))
	d.must(os.Rename(d.file(datadir.FileNextRootKey), d.file("root.key")))
}

// leaveKioskBehind records a rotation of the roots that one machine has not followed.
func (d caDir) leaveKioskBehind() {
	st, err := datadir.OpenStore(d.path, true)
	d.must(err)
	defer st.Close()

	_, err = st.Admit(d.t.Context(), machine.Admission{By: machine.Requester{AuditActor: "person:dana", Person: "dana"}, Name: "kiosk",
		Installation: secret.New("").Digest(), CredentialDigest: secret.New("").Digest()}, time.Now())
	d.must(err)
	_, err = st.UpdateRotation(d.t.Context(), wire.MaterialTrust, secret.Digest{}, func(s *rotation.State) ([]audit.Event, error) {
		s.CurrentVersion = 2
		s.CurrentStatement = rotation.SignedStatement{Statement: "statement", Signature: "signature"}
		return nil, nil
	})
	d.must(err)
}

func TestOnlyMachinesOnOtherRootsBlockRenewal(t *testing.T) { // R26
	type steps = []func(caDir)
	expire, newRoot, replaceRoot, behind := caDir.expire, caDir.newRoot, caDir.replaceRoot, caDir.leaveKioskBehind
	for _, c := range []struct {
		name  string
		steps steps
		flag  string
		exit  int
		says  string
		roots int // how many roots verify the new intermediate; 0 if nothing may change
	}{
		{"expired", steps{expire}, "", 0, "expired on", 1},
		{"expired rehearsal", steps{expire}, "--rehearse", 0, "expired on", 0},
		{"lost key", steps{caDir.loseKey}, "", 0, "replaces this key", 1},
		{"mismatched key", steps{caDir.mismatchKey}, "", 0, "does not belong", 1},
		{"damaged certificate", steps{caDir.damage}, "", 0, "not a PEM certificate", 1},
		{"damaged rehearsal", steps{caDir.damage}, "--rehearse", 1, "not a PEM certificate", 0},

		{"pending root", steps{newRoot}, "--force", 9, "being replaced", 0},
		{"pending root, expired", steps{newRoot, behind, expire}, "", 0, "", 2},
		{"pending root, lost key", steps{newRoot, caDir.loseKey}, "", 0, "", 2},
		{"unused pending root without its key", steps{newRoot, caDir.moveNewKey, expire}, "", 0, "dropping the pending root", 1},
		{"used pending root without its key", steps{newRoot, caDir.moveNewKey, behind, expire}, "", 9, "copy its key", 0},

		{"former root", steps{replaceRoot}, "", 0, "new invitation", 1},
		{"machine behind", steps{replaceRoot, behind}, "", 9, "kiosk\nhint: wait until", 0},
		{"machine behind, forced", steps{replaceRoot, behind}, "--force", 0, "kiosk", 1},
		{"machine behind, expired", steps{replaceRoot, behind, expire}, "", 9, "cannot come back", 0},
		{"machine behind, expired, forced", steps{replaceRoot, behind, expire}, "--force", 0, "kiosk", 1},
		{"machine behind, damaged certificate", steps{replaceRoot, behind, caDir.damage}, "", 9, "restore intermediate.pem", 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			d := caDir{t, filepath.Join(t.TempDir(), "plane")}
			_, err := datadir.Init(t.Context(), datadir.InitOptions{Dir: d.path, URL: "https://plane.example", Owner: "dana", Now: time.Now()})
			d.must(err)
			for _, step := range c.steps {
				step(d)
			}

			before, _ := os.ReadFile(d.file("intermediate.pem"))
			var out bytes.Buffer
			args := append([]string{"planed", "ca", "renew", "--data", d.path}, strings.Fields(c.flag)...)
			exit := Main(args, command.IO{Stdout: &out, Stderr: &out, Getenv: func(string) string { return "" }}, "1.0.0")
			if exit != c.exit || !strings.Contains(out.String(), c.says) {
				t.Fatalf("got exit %d and %q, want exit %d and %q", exit, &out, c.exit, c.says)
			}

			after, _ := os.ReadFile(d.file("intermediate.pem"))
			if changed := !bytes.Equal(before, after); changed != (c.roots > 0) {
				t.Fatalf("the intermediate has changed: %t", changed)
			}
			if c.roots == 0 {
				return
			}

			a, err := d.authority()
			d.must(err)
			for _, root := range a.TrustedRoots() {
				d.must(a.SelfTest(time.Now(), root))
			}
			if len(a.TrustedRoots()) != c.roots {
				t.Errorf("got %d roots, want %d", len(a.TrustedRoots()), c.roots)
			}
		})
	}
}
