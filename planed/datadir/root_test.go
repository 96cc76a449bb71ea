package datadir

import (
	"crypto/x509"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/planed/ca"
)

// copyDir copies a directory. The copy contains what would be on disk after a crash
// at this moment.
func copyDir(t *testing.T, from string) string {
	t.Helper()
	to := t.TempDir()
	entries, err := os.ReadDir(from)
	if err != nil {
		t.Fatal(err)
	}

	for _, e := range entries {
		b, err := os.ReadFile(filepath.Join(from, e.Name()))
		if err == nil {
			err = os.WriteFile(filepath.Join(to, e.Name()), b, 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
	}

	return to
}

func authority(t *testing.T, dir string) *ca.Authority {
	t.Helper()
	p, err := LoadPlaneConfig(dir)
	if err != nil {
		t.Fatal(err)
	}
	a, err := LoadAuthority(dir, p)
	if err != nil {
		t.Fatal(err)
	}
	return a
}

// A crash can interrupt the replacement of a root at any point. The authority must
// then still work for clients that trust either root, and repeating the operation
// must finish it.
func TestRootReplacementSurvivesCrashAtEveryStep(t *testing.T) { // R26, R27
	dir := filepath.Join(t.TempDir(), "plane")
	if _, err := Init(t.Context(), InitOptions{Dir: dir, URL: "https://a.example", Owner: "dana", Now: time.Now()}); err != nil {
		t.Fatal(err)
	}

	old := authority(t, dir).Root
	now := time.Now()
	root, err := CreateNextRoot(dir, filepath.Join(dir, "root.next.key"), now)
	if err != nil {
		t.Fatal(err)
	}

	if _, err := CreateNextRoot(dir, filepath.Join(dir, "another.key"), now); err == nil || !strings.Contains(err.Error(), "already") {
		t.Error("a second new root was created:", err)
	}

	verifies := func(dir string, trust ...*x509.Certificate) {
		t.Helper()
		a := authority(t, dir)
		for _, r := range trust {
			if err := a.SelfTest(now, r); err != nil {
				t.Errorf("with only root %s trusted: %v", ca.Pin(r), err)
			}
		}
		if _, err := ca.DecodeCert(ca.EncodeCert(a.Root)); err != nil {
			t.Error(err)
		}
	}

	verifies(dir, old, root)
	if got := authority(t, dir); !got.Root.Equal(old) || len(got.TrustedRoots()) != 2 {
		t.Fatalf("%d roots are trusted", len(got.TrustedRoots()))
	}

	// Simulate a crash before the file of the next root is written. Only the old root must be trusted.
	cut := copyDir(t, dir)
	durable.Remove(filepath.Join(cut, fileNextRoot))
	verifies(cut, old)
	if got := authority(t, cut); len(got.TrustedRoots()) != 1 {
		t.Error("a missing root is trusted")
	}

	// A crash can interrupt DropNextRoot after it removed none, one or both of the
	// files. The next call must finish.
	for n := range 3 {
		cut := copyDir(t, dir)
		for _, name := range []string{fileNextRoot, fileNextIntermediate}[:n] {
			durable.Remove(filepath.Join(cut, name))
		}

		verifies(cut, old)
		if err := DropNextRoot(cut); err != nil {
			t.Fatal(err)
		}

		verifies(cut, old)
		if got := authority(t, cut); !got.Root.Equal(old) || len(got.TrustedRoots()) != 1 || n < 2 && got.SelfTest(now, root) != nil {
			t.Errorf("%d files removed: %d trusted, %d cross", n, len(got.TrustedRoots()), len(got.CrossSignedIntermediates))
		}
	}

	// Perform the steps of SwitchToNextRoot by hand, and simulate a crash after plane.json is written and after each
	// rename.
	done := copyDir(t, dir)
	at := func(dir, name string) string { return filepath.Join(dir, name) }
	steps := []func(){
		func() {
			if _, err := UpdatePlaneConfig(done, func(p *PlaneConfig) { p.CAPin = ca.Pin(root) }); err != nil {
				t.Fatal(err)
			}
		},
		func() {
			b, err := os.ReadFile(at(done, fileIntermediate))
			if err == nil {
				err = os.WriteFile(at(done, fileFormerIntermediate), b, 0o600)
			}
			if err != nil {
				t.Fatal(err)
			}
		},
		func() { os.Rename(at(done, fileNextIntermediate), at(done, fileIntermediate)) },
		func() { os.Rename(at(done, fileNextRoot), at(done, FileRootCert)) },
	}

	for n, step := range steps {
		step()
		for _, mend := range []func(string) error{SwitchToNextRoot, DropNextRoot} {
			cut := copyDir(t, done)
			verifies(cut, root, old)
			if got := authority(t, cut); !got.Root.Equal(root) || len(got.TrustedRoots()) != 1 {
				t.Fatalf("after step %d: %d trusted", n, len(got.TrustedRoots()))
			}

			if err := mend(cut); err != nil {
				t.Fatalf("mend(cut) failed: %v, %v", n, err)
			}

			verifies(cut, root, old)
			got := authority(t, cut)
			if next, err := NextRoot(cut); err != nil || next != nil || !got.Root.Equal(root) || len(got.CrossSignedIntermediates) != 1 {
				t.Fatalf("after step %d: %v, %v, %d cross", n, next, err, len(got.CrossSignedIntermediates))
			}

			if b, err := os.ReadFile(at(cut, FileRootCert)); err != nil || string(b) != string(ca.EncodeCert(root)) {
				t.Errorf("after step %d: root.pem has another root: %v", n, err)
			}
		}
	}
}

func TestEveryFormerRootVerifiesThePlane(t *testing.T) { // R26
	dir, now := filepath.Join(t.TempDir(), "plane"), time.Now()
	if _, err := Init(t.Context(), InitOptions{Dir: dir, URL: "https://a.example", Owner: "dana", Now: now}); err != nil {
		t.Fatal(err)
	}

	roots := []*x509.Certificate{authority(t, dir).Root}
	for i := range maxFormerRoots {
		root, err := CreateNextRoot(dir, filepath.Join(t.TempDir(), "key"), now)
		if err != nil {
			t.Fatal(err)
		}

		roots = append(roots, root)
		end := SwitchToNextRoot
		if i%3 == 2 {
			end = DropNextRoot
		}

		if err := end(dir); err != nil {
			t.Fatal(err)
		}
	}

	a := authority(t, dir)
	for i, root := range roots {
		if err := a.SelfTest(now, root); err != nil {
			t.Errorf("root %d: %v", i, err)
		}
	}

	if _, err := CreateNextRoot(dir, filepath.Join(t.TempDir(), "key"), now); err == nil || !strings.Contains(err.Error(), "too many") {
		t.Errorf("one more root: %v", err)
	}
}
