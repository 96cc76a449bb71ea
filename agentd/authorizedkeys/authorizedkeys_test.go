package authorizedkeys

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"fleet.example/fleet/core/protocol/signerfile"
)

const (
	dana = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIKNkeriseWCSOXTGgKmkA9utUvx1vF6MQvo7g+3D0YDs dana\n"
	ira  = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIKNkeriseWCSOXTGgKmkA9utUvx1vF6MQvo7g+3D0YDt ira\n"
	job  = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIKNkeriseWCSOXTGgKmkA9utUvx1vF6MQvo7g+3D0YDu job\n"

	block = beginMarker + "\n" + dana + endMarker + "\n"
)

// teamList has dana and a limited job. ira has left.
func teamList(t testing.TB) signerfile.TeamList {
	list, err := signerfile.ParseTeamList([]byte("# fleet-team T 1\n# authorized-keys\n# former " + fingerprintOf(ira) + "\n" + dana + `command="true" ` + job))
	if err != nil {
		t.Fatal(err)
	}
	return list
}

func TestEditChangesOnlyBlockAndFormerKeys(t *testing.T) {
	for name, test := range map[string]struct {
		content, want string
		create        bool
	}{
		"an empty file":        {"", block, true},
		"no last line end":     {"# mine", "# mine\n" + block, true},
		"a file without block": {ira, ira, false},
		"an outdated block":    {"# a\n" + beginMarker + "\n" + ira + endMarker + "\n" + job, "# a\n" + block + job, false},
		"a former key outside": {`from="10.0.0.1" ` + ira + block + "# " + ira, block + "# " + ira, false},
	} {
		got, result, err := rewriteBlock(test.content, teamList(t), test.create)
		if err != nil || got != test.want || result.Changed != (got != test.content) {
			t.Errorf("%s: got %q, %+v, %v", name, got, result, err)
		}
	}

	if _, result, _ := rewriteBlock(ira, teamList(t), false); !slices.Equal(result.RemainingFormerKeys, []string{fingerprintOf(ira)}) {
		t.Errorf("the former key is not named: %+v", result)
	}

	for _, broken := range []string{beginMarker + "\n" + job, block + block} {
		if _, _, err := rewriteBlock(broken, teamList(t), true); err == nil {
			t.Errorf("%q is accepted", broken)
		}
	}
}

func TestSyncKeepsSymbolicLinkAndMode(t *testing.T) {
	home := t.TempDir()
	if _, err := SyncTeamBlock(Path(home), teamList(t)); err != nil {
		t.Fatal(err)
	}

	target := filepath.Join(home, "dotfiles")
	os.WriteFile(target, []byte(job), 0o600)
	os.Chmod(target, 0o644)
	os.Remove(Path(home))
	os.Symlink(target, Path(home))
	if _, err := SyncTeamBlock(Path(home), teamList(t)); err != nil {
		t.Fatal(err)
	}

	got, _ := os.ReadFile(target)
	if info, _ := os.Stat(target); string(got) != job+block || info.Mode().Perm() != 0o644 {
		t.Errorf("got %q with the mode %v", got, info.Mode())
	}
}

func FuzzEdit(f *testing.F) {
	f.Add(job + block + ira)
	f.Add(endMarker + "\n" + ira)
	list := teamList(f)

	f.Fuzz(func(t *testing.T, content string) {
		once, _, err := rewriteBlock(content, list, true)
		if err != nil {
			return
		}
		if twice, result, err := rewriteBlock(once, list, false); err != nil || result.Changed || !strings.Contains(twice, block) {
			t.Errorf("%q is not stable: %q, %v", once, twice, err)
		}
	})
}
