package artifact

import (
	"bytes"
	"crypto/ed25519"
	"crypto/rand"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/contrib/test/tier"
	"fleet.example/fleet/core/fault"
)

func key(t testing.TB) ssh.Signer {
	t.Helper()
	_, priv, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	s, err := ssh.NewSignerFromKey(priv)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func sample(out string) Build {
	return Build{OS: "linux", Arch: "amd64", Version: "1.0.0", OutDir: out,
		Files: map[string][]byte{
			Agent:   []byte("agent"),
			Shim:    []byte("shim"),
			Probes:  []byte("probes"),
			Plugins: bytes.Repeat([]byte("p"), 100<<10),
			Lock:    []byte("{}"),
		},
		Symlinks: map[string]string{"fleet-probe-host": Plugins}}
}

func TestBuildsAreReproducible(t *testing.T) {
	k := key(t)
	a, b := t.TempDir(), t.TempDir()
	id1, err1 := sample(a).PackSignAndWrite(k)

	id2, err2 := sample(b).PackSignAndWrite(k)
	if err := errors.Join(err1, err2); err != nil || id1 != id2 {
		t.Fatalf("PackSignAndWrite: got id1 %v, error %v; want id1 %v and no error", id1, err, id2)
	}

	for _, end := range []string{".json", ".tar.gz", ".json.sig"} {
		x, err1 := os.ReadFile(filepath.Join(a, "fleet-agent-linux-amd64"+end))
		y, err2 := os.ReadFile(filepath.Join(b, "fleet-agent-linux-amd64"+end))
		if errors.Join(err1, err2) != nil || !bytes.Equal(x, y) {
			t.Error(end, "differs")
		}
	}
}

func TestTarAndSha256sumAcceptArchive(t *testing.T) { // R3
	dir := t.TempDir()
	if _, err := sample(dir).PackSignAndWrite(key(t)); err != nil {
		t.Fatal(err)
	}

	m, err := os.ReadFile(filepath.Join(dir, "fleet-agent-linux-amd64.json"))
	if err != nil {
		t.Fatal(err)
	}

	man, err := ParseManifest(m)
	if err != nil {
		t.Fatal(err)
	}

	un := t.TempDir()
	check := "sha256sum -c"
	if runtime.GOOS == "darwin" {
		check = "shasum -a 256 -c"
	}

	cmd := exec.Command("sh", "-c", `gzip -dc < "$1" | tar -xf - -C "$2" && cd "$2" && `+check, "sh", filepath.Join(dir, "fleet-agent-linux-amd64.tar.gz"), un)
	cmd.Stdin = strings.NewReader(man.ChecksumList())
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("sh failed: %v, output %s", err, out)
	}

	if to, err := os.Readlink(filepath.Join(un, "fleet-probe-host")); err != nil || to != Plugins {
		t.Errorf("os.Readlink: got %v, error %v; want to %v and no error", to, err, Plugins)
	}
}

func TestSSHKeygenAcceptsSignature(t *testing.T) {
	dir, k := t.TempDir(), key(t)
	if _, err := sample(dir).PackSignAndWrite(k); err != nil {
		t.Fatal(err)
	}

	allowed := filepath.Join(dir, "allowed")
	if err := os.WriteFile(allowed, append([]byte("me "), ssh.MarshalAuthorizedKey(k.PublicKey())...), 0o600); err != nil {
		t.Fatal(err)
	}

	m := filepath.Join(dir, "fleet-agent-linux-amd64.json")
	in, err := os.Open(m)
	if err != nil {
		t.Fatal(err)
	}
	defer in.Close()

	cmd := exec.Command("ssh-keygen", "-Y", "verify", "-f", allowed, "-I", "me", "-n", "fleet-artifact@v1", "-s", m+".sig")
	cmd.Stdin = in
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("ssh-keygen failed: %v, output %s", err, out)
	}
}

func TestFindRefusesUnsignedAndAlteredArtifacts(t *testing.T) { // R3
	k := key(t)
	trusted := Signers{}.Add(k.PublicKey()).Add(k.PublicKey())
	if len(trusted) != 1 {
		t.Fatalf("Add: got %v, want 1 entry", trusted)
	}

	for name, spoil := range map[string]func(base string) error{
		"":                       func(string) error { return nil },
		"not signed":             func(b string) error { return os.Remove(b + ".json.sig") },
		"not trusted":            func(b string) error { _, err := sample(filepath.Dir(b)).PackSignAndWrite(key(t)); return err },
		"does not match":         func(b string) error { return appendTo(b+".json", "\n") },
		"archive does not match": func(b string) error { return appendTo(b+".tar.gz", "x") },
		"malformed":              func(b string) error { return os.WriteFile(b+".json.sig", []byte("x"), 0o600) },
		"no such file":           func(b string) error { return os.Remove(b + ".tar.gz") },
	} {
		dir := t.TempDir()
		if _, err := sample(dir).PackSignAndWrite(k); err != nil {
			t.Fatal(err)
		}

		if err := spoil(filepath.Join(dir, "fleet-agent-linux-amd64")); err != nil {
			t.Fatal(err)
		}

		a, err := Find([]string{"/nonexistent", dir}, "linux", "amd64", trusted)
		if name == "" {
			if err != nil || a.SignedBy != ssh.FingerprintSHA256(k.PublicKey()) {
				t.Errorf("signed artifact: got %v, want it accepted with its signer's fingerprint", err)
			}
		} else if err == nil || !strings.Contains(err.Error(), name) {
			t.Errorf("%s: err = %v", name, err)
		}
	}

	if _, err := Find([]string{"/nonexistent"}, "linux", "amd64", trusted); fault.Of(err).Code != "no_artifact" {
		t.Errorf(`Find: got %v, want code "no_artifact"`, err)
	}
	if _, err := Find(nil, "plan9", "amd64", trusted); fault.Of(err).ExitStatus != fault.Refused ||
		!strings.Contains(err.Error(), "unsupported platform plan9/amd64") {
		t.Errorf(`Find: got %v, want exit fault.Refused and an error containing "unsupported platform plan9/amd64"`, err)
	}
}

func TestSignatureForAnotherPurposeIsRefused(t *testing.T) { // R37
	k := key(t)
	sig, err := Sign([]byte("m"), k, "fleet-login@v1")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := (Signers{k.PublicKey()}).Verify([]byte("m"), sig); !errors.Is(err, ErrSignature) {
		t.Fatalf("Verify: got %v, want ErrSignature", err)
	}
}

func appendTo(path, s string) error {
	b, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	return os.WriteFile(path, append(b, s...), 0o600)
}

func TestMachONeedsSignatureAndUUID(t *testing.T) {
	tier.Slow(t)
	b := sample(t.TempDir())
	b.OS, b.Arch = "darwin", "arm64"
	if _, err := b.PackSignAndWrite(key(t)); err == nil || !strings.Contains(err.Error(), "Mach-O") {
		t.Fatalf(`Write: got %v, want an error containing "Mach-O"`, err)
	}

	src := filepath.Join(t.TempDir(), "main.go")
	if err := os.WriteFile(src, []byte("package main\nfunc main() {}\n"), 0o600); err != nil {
		t.Fatal(err)
	}

	bin := filepath.Join(t.TempDir(), "bin")
	link := func(flags string) []byte {
		cmd := exec.Command("go", "build", "-trimpath", "-ldflags", flags, "-o", bin, src)
		cmd.Env = append(os.Environ(), "GOOS=darwin", "GOARCH=arm64", "CGO_ENABLED=0")
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("go failed: %v, output %s", err, out)
		}
		prog, err := os.ReadFile(bin)
		if err != nil {
			t.Fatal(err)
		}
		return prog
	}

	prog := link("-s -w")
	withoutUUID := link("-s -w -B none")
	if !bytes.Equal(prog, link("-s -w")) {
		t.Error("two builds with a UUID differ")
	}

	for _, arch := range []string{"amd64", "arm64"} {
		b.Arch, b.Files = arch, map[string][]byte{Agent: withoutUUID}
		if _, err := b.PackSignAndWrite(key(t)); err == nil || fault.Of(err).Code != "no_uuid" {
			t.Errorf("%s, without a UUID: %v", arch, err)
		}
	}

	if err := checkMachO("bin", "arm64", prog); err != nil {
		t.Error("a program linked by Go is refused:", err)
	}

	// Change the type of the load command LC_CODE_SIGNATURE, so that the program appears unsigned.
	unsigned := bytes.Clone(prog)
	for i := 32; i+8 < 4096; i++ {
		if bytes.Equal(unsigned[i:i+8], []byte{0x1d, 0, 0, 0, 0x10, 0, 0, 0}) {
			unsigned[i] = 0x26
		}
	}

	if err := checkMachO("bin", "arm64", unsigned); fault.Of(err) == nil || fault.Of(err).Code != "unsigned_binary" {
		t.Errorf(`checkMachO("bin", "arm64", unsigned): got %v, want unsigned_binary`, err)
	}
}

func FuzzParseManifest(f *testing.F) {
	dir := f.TempDir()
	if _, err := sample(dir).PackSignAndWrite(key(f)); err != nil {
		f.Fatal(err)
	}

	b, err := os.ReadFile(filepath.Join(dir, "fleet-agent-linux-amd64.json"))
	if err != nil {
		f.Fatal(err)
	}

	f.Add(b)
	f.Fuzz(func(t *testing.T, b []byte) {
		m, err := ParseManifest(b)
		if err != nil {
			return
		}
		for _, file := range m.Files {
			if strings.ContainsAny(file.Path+file.LinkTarget, "/\x00\n") || strings.HasPrefix(file.Path, ".") {
				t.Fatalf("%q leaves its directory", file.Path)
			}
		}
	})
}
