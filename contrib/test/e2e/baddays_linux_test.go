//go:build integration

package e2e

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/fakeplane"
	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/core/protocol/wire"
)

// pinOf returns the pin of a root certificate.
func pinOf(t *testing.T, rootPEM string) string {
	t.Helper()
	block, _ := pem.Decode([]byte(rootPEM))
	root, err := x509.ParseCertificate(block.Bytes)
	if err != nil {
		t.Fatal(err)
	}
	sum := sha256.Sum256(root.RawSubjectPublicKeyInfo)
	return "sha256:" + hex.EncodeToString(sum[:])
}

// TestLoginRefusesServerThatIsNotAPlane tries to log in to servers that respond in other ways
// than a plane. fleet must store no login for them, and the existing login must keep working.
func TestLoginRefusesServerThatIsNotAPlane(t *testing.T) { // R22
	t.Parallel()
	w := newWorld(t)
	p, _ := fakeplane.Start(t)
	pin := pinOf(t, p.Roots)

	codes := map[string]string{"a truncated response": "plane_unreachable", "an oversized response": "too_large"}
	for name, answer := range map[string]func(http.ResponseWriter){
		"a captive portal": func(w http.ResponseWriter) {
			w.Header().Set("Content-Type", "text/html")
			io.WriteString(w, "<html><script>alert(1)</script>please log in</html>")
		},
		"a captive portal with status 511": func(w http.ResponseWriter) {
			w.Header().Set("Content-Type", "text/html")
			w.WriteHeader(http.StatusNetworkAuthenticationRequired)
			io.WriteString(w, "<html>please log in</html>")
		},
		"a redirect": func(w http.ResponseWriter) {
			w.Header().Set("Location", "https://portal.invalid/login")
			w.WriteHeader(http.StatusFound)
		},
		"a truncated response": func(w http.ResponseWriter) {
			w.Header().Set("Content-Type", "application/json")
			io.WriteString(w, `{"nonce":"abc`)
		},
		"an oversized response": func(w http.ResponseWriter) {
			w.Header().Set("Content-Type", "application/json")
			w.Write(append([]byte(`{"nonce":"`), bytes.Repeat([]byte("a"), 32<<20)...))
		},
		"an empty document": func(w http.ResponseWriter) {
			w.Header().Set("Content-Type", "application/json")
			io.WriteString(w, `{}`)
		},
	} {
		p.Lock()
		p.Answer = func(rw http.ResponseWriter, _ *http.Request) bool { answer(rw); return true }
		p.Unlock()

		r := w.run("fleet", "login", p.URL, "--ca-pin", pin, "--key", w.lab.KeyPath(), "--json")
		var e wire.CLIError
		if err := json.Unmarshal([]byte(r.err), &e); err != nil || r.exit == 0 || e.Error.Code != cmp.Or(codes[name], "not_a_plane") || r.out != "" {
			t.Errorf("%s: want an error that names the cause, got %.600s", name, r)
		}
		if strings.Contains(r.err, "<html>") || len(r.err) > 2000 {
			t.Errorf("%s: the response is printed: %.600s", name, r.err)
		}

		w.fails(4, "", "whoami", "--plane", p.URL)
	}

	// Without a pin, the unknown certificate is enough to refuse the login.
	w.fails(7, "certificate", "login", p.URL, "--key", w.lab.KeyPath())
	if out := w.must("fleet", "whoami"); !strings.Contains(out, w.url) {
		t.Errorf("the existing login is gone: %s", out)
	}
}

// uname is a script that replaces the program uname on the host. For the accounts riscv, bsd
// and odd, it reports another platform.
const uname = `#!/bin/sh
case $(id -un) in
riscv) system=Linux hardware=riscv64 ;;
bsd) system=FreeBSD hardware=amd64 ;;
odd) system=Linux hardware='x86_64 $(touch /tmp/ran)' ;;
*) exec /usr/bin/uname "$@" ;;
esac
case $* in
-s) echo "$system" ;;
-m) echo "$hardware" ;;
*) echo "$system h1 $hardware" ;;
esac
`

func TestUnknownPlatformIsRefusedBeforeAnythingIsWritten(t *testing.T) { // R3
	t.Parallel()
	w := newWorld(t)
	h := w.host(lab.HostSpec{Accounts: []lab.Account{{Name: "riscv"}, {Name: "bsd"}, {Name: "odd"}},
		Prepare: func(root string) error {
			return os.WriteFile(filepath.Join(root, "usr/local/bin/uname"), []byte(uname), 0o755)
		}})

	const supported = ": fleet runs on linux and darwin, amd64 and arm64, and on linux/arm"
	for account, want := range map[string]struct {
		exit  int
		words string
	}{
		"riscv": {9, "unsupported platform Linux/riscv64" + supported}, "bsd": {9, "unsupported platform FreeBSD/amd64" + supported},
		"odd": {1, "cannot identify the host"},
	} {
		before := w.sh(h, account, "find ~ -mindepth 1 | sort")
		for _, verb := range []string{"install", "test"} {
			args := append([]string{verb}, w.dest(h, account)...)
			if verb == "install" {
				args = append(args, "--fingerprint", w.fingerprint(h))
			}
			r := w.run("fleet", args...)
			if said := r.out + r.err; r.exit != want.exit || !strings.Contains(said, want.words) {
				t.Errorf("fleet %s of the account %s: %s", verb, account, r)
			}
		}

		if after := w.sh(h, account, "find ~ -mindepth 1 | sort; ls /tmp/ran 2>/dev/null || true"); after != before {
			t.Errorf("%s: something was written:\n%s", account, difference(before, after))
		}
	}

	if n := len(w.machines()); n != 0 {
		t.Errorf("%d machines were admitted, want none", n)
	}
}

// TestInstallOverDamagedCredential damages the credential file in several ways and installs
// again. The install either succeeds or says what a person must decide.
func TestInstallOverDamagedCredential(t *testing.T) { // R6, R21
	t.Parallel()
	w := newWorld(t)
	var accounts []lab.Account

	damages := []string{"cut", "empty", "garbage"}
	for _, damage := range damages {
		accounts = append(accounts, lab.Account{Name: damage})
	}

	h := w.host(lab.HostSpec{Accounts: accounts})
	const file = "~/.local/share/fleet-agent/*/credential"
	tear := map[string]string{
		"cut":     "f=$(echo " + file + "); head -c 40 $f > $f.x; cat $f.x > $f; rm $f.x",
		"empty":   ": > $(echo " + file + ")",
		"garbage": "head -c 300 /dev/urandom > $(echo " + file + ")",
	}

	for _, damage := range damages {
		doc := w.install(h, damage, damage)
		w.awaitRotated(h, damage)

		// Stop the agent and delete the file's copy, or the agent would repair the damage.
		w.sh(h, damage, "systemctl --user stop fleet-agent; rm -f "+file+".copy; "+tear[damage]+"; systemctl --user start fleet-agent")
		w.poll("the agent to report the damage and keep running", func() error {
			out := w.sh(h, damage, "~/.local/share/fleet-agent/*/current/agentd status --json || true")
			if !strings.Contains(out, "credential_damaged") || !strings.Contains(out, `"running"`) {
				return fmt.Errorf("%s", out)
			}
			return nil
		})

		r := w.run("fleet", append([]string{"install"}, w.dest(h, damage)...)...)
		if r.exit != 0 && (r.exit != 9 || !strings.Contains(r.err, "fleet delete "+doc.Machine.ID)) {
			t.Errorf("%s: the install neither succeeded nor said what to do: %s", damage, r)
		}

		t.Logf("%s: exit %d", damage, r.exit)
		if r.exit != 0 {
			w.must("fleet", "delete", doc.Machine.ID)
			w.install(h, damage, damage)
		}

		w.must("fleet", "wait", damage, "--for", "present", "--timeout", longTimeout)
		if r := w.run("fleet", "exec", damage, "--", "echo", "here"); r.out != "here\n" {
			t.Errorf(`want the output "here" after the repair, got %s`, r)
		}
	}
}

// fillingSFTP is a script that replaces the sftp server on the host. If ~/.fill-at-upload
// exists, the script fills the account's home when the upload starts. At that time, fleet has
// already checked the free space, so the upload runs out of space.
const fillingSFTP = `#!/bin/sh
if [ -e ~/.fill-at-upload ]; then
	cat /dev/zero > ~/.filled 2>/dev/null
	rm ~/.fill-at-upload
fi
exec /usr/lib/openssh/sftp-server
`

// TestDiskFillsDuringUpload fills the disk after fleet has checked its free space.
func TestDiskFillsDuringUpload(t *testing.T) { // R3, R6
	t.Parallel()
	w := newWorld(t)
	h := w.host(lab.HostSpec{Accounts: []lab.Account{{Name: "dana", HomeBytes: 130 << 20}},
		SSHDConfig: "Subsystem sftp /usr/local/bin/filling-sftp\n",
		Prepare: func(root string) error {
			return os.WriteFile(filepath.Join(root, "usr/local/bin/filling-sftp"), []byte(fillingSFTP), 0o755)
		}})

	filledAtUpload := func(args ...string) result {
		w.sh(h, "dana", "touch ~/.fill-at-upload")
		r := w.run("fleet", args...)
		w.sh(h, "dana", "test -e ~/.filled && ! test -e ~/.fill-at-upload")
		return r
	}

	free := func() { w.sh(h, "dana", "rm ~/.filled") }
	w.must("fleet", append(append([]string{"trust"}, w.dest(h, "dana")...), "--fingerprint", w.fingerprint(h))...)
	r := filledAtUpload(w.installArgs(h, "dana", "box")...)
	if r.exit == 0 || !strings.Contains(r.err, "full") && !strings.Contains(r.err, "space") || !strings.Contains(r.err, "/home/dana") {
		t.Errorf("an install on a full disk does not report the cause: %s", r)
	}

	w.nothingInstalled(h, "dana")
	if out := w.sh(h, "dana", "find ~/.local -size +1M; find ~/.local -name '.unpack*'"); out != "" {
		t.Errorf("partial files are left: %s", out)
	}

	// The disk is still full, so the next install fails before it uploads anything.
	w.fails(9, "MiB free", w.installArgs(h, "dana", "box")...)
	free()

	// If tar fails on an intact archive, fleet must not report that the archive was altered.
	w.sh(h, "root", `printf '#!/bin/sh\necho "tar: agentd: Input/output error" >&2; exit 2\n' >/usr/local/bin/tar; chmod 755 /usr/local/bin/tar`)
	w.fails(1, "intact archive: tar: agentd: Input/output error", w.installArgs(h, "dana", "box")...)
	w.sh(h, "root", "rm /usr/local/bin/tar")
	w.reinstall(h, "dana")
	if n := len(w.machines()); n != 1 {
		t.Errorf("the plane has %d machines, want 1", n)
	}

	if out := w.sh(h, "dana", "ls -A ~/.local/share/fleet-agent/*/versions | grep '^\\.' || true"); out != "" {
		t.Errorf("partial versions are left: %s", out)
	}

	// If the disk fills up during an update, the machine keeps its current version.
	before := w.versions(h)
	w.with(w.otherArtifact("8.2.0", w.agentdVersion("8.2.0")), func() {
		r := filledAtUpload("update", "dana")
		if r.exit == 0 || !strings.Contains(r.err, "full") && !strings.Contains(r.err, "space") {
			t.Errorf("an update on a full disk does not report the cause: %s", r)
		}

		free()
		if after := w.versions(h); strings.Fields(after)[0] != strings.Fields(before)[0] || strings.Contains(after, "8.2.0") {
			t.Errorf("a failed update changed the versions from\n%s\nto\n%s", before, after)
		}

		if r := w.run("fleet", "exec", "dana", "--", "echo", "alive"); r.out != "alive\n" {
			t.Errorf(`want the output "alive" after the failed update, got %s`, r)
		}

		w.must("fleet", "update", "dana")
		w.runs("dana", "8.2.0")
	})
}
