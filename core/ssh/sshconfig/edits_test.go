package sshconfig

import (
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// edits makes random changes to the files and environment variables of a test.
type edits struct {
	*world
	*rand.Rand
	environ map[string]string
}

func (e *edits) pick(from ...string) string { return from[e.IntN(len(from))] }

// file returns a random name from a fixed list of files that the configuration may include.
func (e *edits) file() string {
	return e.pick("config", ".ssh/a", ".ssh/conf.d/1.conf", ".ssh/conf.d/2.conf", ".ssh/conf.d/.3.conf", ".ssh/conf.d/other",
		".ssh/d1/x", ".ssh/d2/x", ".ssh/box.conf", "site/a", "site/b", "flag")
}

func (e *edits) text() string {
	n := func() int { return e.IntN(3) }
	var b strings.Builder
	for range 1 + n() + n() {
		fmt.Fprintln(&b, e.pick(
			fmt.Sprint("User u", n()), fmt.Sprint("Port 220", n()), fmt.Sprint("HostName h",
				n()), fmt.Sprint("HostKeyAlias k", n()), fmt.Sprint("ProxyJump j", n()),
			"IdentityFile ~/.ssh/%r@%h", "IdentityFile ${KEYS}/one", "IdentityAgent ${KEYS}/agent", "IdentityAgent $KEYS", "UserKnownHostsFile ~/k ${KEYS}/%h",
			"Host box", "Host other", "Host *", "Match host box", "Match user u1",
			"Match final all", "Match originalhost other exec true", "Match exec \"test -e flag\"",
			"Include conf.d/*.conf", "Include a", "Include */x", "Include ~/site/*", "Include ${SITE}/a", "Include %n.conf", "Include \"a\" 'missing'",
			"LogLevel ERROR", "Ciphers aes128-ctr", "ForwardAgent yes", "CanonicalizeHostname no", "# Include a", "Nonsense yes"))
	}

	return b.String()
}

// edit changes one file, directory or variable.
func (e *edits) edit() string {
	name := e.file()
	path := filepath.Join(e.home, name)
	switch e.IntN(10) {
	default:
		text := e.text()
		e.write(name, text)
		return fmt.Sprintf("write %s: %q", name, text)
	case 0:
		os.Remove(path)
		return "remove " + name
	case 1:
		to := e.file()
		os.MkdirAll(filepath.Dir(filepath.Join(e.home, to)), 0o755)
		os.Rename(path, filepath.Join(e.home, to))
		return "rename " + name + " to " + to
	case 2:
		mode := []os.FileMode{0o644, 0o600, 0o666}[e.IntN(3)]
		os.Chmod(path, mode)
		return fmt.Sprintf("chmod %s %04o", name, mode)
	case 3:
		k, v := e.pick("KEYS", "SITE"), filepath.Join(e.home, e.pick("site", ".ssh", "nowhere"))
		e.environ[k] = v
		return k + "=" + v
	}
}

// steps is the number of changes for each seed.
const steps = 100

// compareAfterEdits compares fleet's configuration with the result of the real ssh -G after each change. It returns
// how often the configuration came from the cache.
func compareAfterEdits(t *testing.T, seed uint64) (fromCache int) {
	ssh := mustSSH(t)
	w := newWorld(t)
	e := &edits{w, rand.New(rand.NewPCG(seed, 0)), map[string]string{"HOME": w.home, "PATH": os.Getenv("PATH"), "KEYS": "/keys"}}
	w.write("config", "Include conf.d/*.conf a\n")

	var history []string
	for range steps {
		history = append(history, e.edit())
		var environ []string
		for k, v := range e.environ {
			environ = append(environ, k+"="+v)
		}

		r := Resolver{Cache: w.r.Cache, UserEnv: &UserEnv{Environ: environ, Dir: w.home}, Getenv: func(k string) string { return e.environ[k] }}
		cmd := exec.CommandContext(t.Context(), ssh, "-G", "-F", "config", "--", "box")
		cmd.Env, cmd.Dir = environ, w.home
		out, sshErr := cmd.Output()
		want := &Config{dump: parseDump(string(out))}
		for range 2 {
			got, err := r.resolve(t.Context(), "box", Flags{ConfigFile: "config"}, false)
			if (err != nil) != (sshErr != nil) {
				t.Fatalf("fleet returned the error %v, and ssh %v, after:\n%s", err, sshErr, strings.Join(history, "\n"))
			}
			if err != nil {
				continue
			}

			if d := cmp.Diff(used(want), used(&Config{dump: got.dump})); d != "" {
				t.Fatalf("%s (ssh -, fleet +):\n%s\nafter:\n%s", got.DescribeOrigin(), d, strings.Join(history, "\n"))
			}
			if cached(got) {
				fromCache++
			}
		}
	}

	return fromCache
}

// After each change of a file or a variable, fleet must resolve the same configuration as the real ssh.
func TestCachedAnswersAgreeWithSSHAfterEdits(t *testing.T) {
	for _, seed := range []uint64{0, 4} {
		if n := compareAfterEdits(t, seed); n < steps/2 {
			t.Errorf("seed %d: only %d of %d answers came from the cache", seed, n, 2*steps)
		}
	}
}

func FuzzEdits(f *testing.F) {
	f.Fuzz(func(t *testing.T, seed uint64) { compareAfterEdits(t, seed) })
}
