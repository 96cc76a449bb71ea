package planehost

import (
	"os"
	"os/exec"
	"strings"
	"testing"
)

// keyFileFixture creates ssh/keys with an honest key. Everyone can write the parent of a temporary directory, so $top stands in for /.
const keyFileFixture = `set -e; umask 022; top=$(pwd -P); chmod 700 .
dirname() { up=$(command dirname "$1"); [ "$up" != "$top" ] || up=/; echo "$up"; }
for name in honest stolen; do ssh-keygen -q -t ed25519 -N '' -f $name; done
keys=$(ssh-keygen -lf stolen.pub | cut -d' ' -f2) account=root uid=0
mkdir ssh; cp honest.pub ssh/keys
`

// runWithKeyFile returns the output of a script that can use keyFileFunctions.
func runWithKeyFile(t *testing.T, script string) string {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("only root can give a file to another account")
	}

	sh := exec.CommandContext(t.Context(), "sh", "-c", keyFileFunctions+keyFileFixture+script)
	sh.Dir = t.TempDir()
	sh.Env = []string{"PATH=" + os.Getenv("PATH") + ":/usr/sbin:/sbin"}
	var stderr strings.Builder
	sh.Stderr = &stderr

	out, err := sh.Output()
	if err != nil {
		t.Fatalf("%v: %s", err, &stderr)
	}
	return strings.TrimSpace(string(out))
}

func TestRootControlsOnlyPathsThatOthersCannotChange(t *testing.T) { // R63
	const linkElsewhere = "mkdir other; mv ssh/keys other; ln -s ../other/keys ssh/keys; "
	for _, row := range []struct{ name, setup, want string }{
		{"root's file", ":", "yes"},
		{"a writable file", "chmod g+w ssh/keys", "no"},
		{"a writable parent", "chmod o+w ssh", "no"},
		{"another owner", "chown nobody ssh/keys", "no"},
		{"another owner of the parent", "chown nobody ssh", "no"},
		{"a link to root's file", linkElsewhere + ":", "yes"},
		{"a link into another account's directory", linkElsewhere + "chown nobody other", "no"},
		{"a link in another account's directory", linkElsewhere + "chown nobody ssh", "no"},
	} {
		t.Run(row.name, func(t *testing.T) {
			if got := runWithKeyFile(t, row.setup+`; root_controls "$top/ssh/keys" && echo yes || echo no`); got != row.want {
				t.Errorf("got %q, want %q", got, row.want)
			}
		})
	}
}

func TestRootsKeyFileFailsOnlyWithStolenKey(t *testing.T) { // R63
	const addStolenKey = "cat stolen.pub >>ssh/keys; "
	for _, row := range []struct{ name, setup, want string }{
		{"an owner who cannot reach it", "chown nobody ssh/keys", ""},
		{"an owner without a name", "chown 54321 ssh/keys", ""},
		{"a stolen key", addStolenKey + ":", "removed"},
		{"a stolen key, and an owner who cannot reach it", addStolenKey + "chown nobody ssh/keys", "stays"},
		{"a stolen key, and a writable parent", addStolenKey + "chmod o+w ssh", "stays"},
	} {
		t.Run(row.name, func(t *testing.T) {
			out := runWithKeyFile(t, row.setup+`; clean "$top/ssh/keys"; grep -qFf honest.pub ssh/keys`)
			if got, _, _ := strings.Cut(out, " "); got != row.want {
				t.Errorf("got %q, want %q", out, row.want)
			}
		})
	}
}
