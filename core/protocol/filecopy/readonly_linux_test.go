package filecopy

import (
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
)

// rerunsUnprivileged repeats the test as another account if this is root, who may write to any directory.
func rerunsUnprivileged(t *testing.T) bool {
	if os.Geteuid() != 0 {
		return false
	}

	const nobody = 65534
	cmd := exec.Command("/proc/self/exe", "-test.run", "^"+t.Name()+"$")
	cmd.Dir = "/"
	cmd.Env = append(os.Environ(), "TMPDIR=/tmp", "GOTMPDIR=/tmp")
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: nobody, Gid: nobody}}
	out, err := cmd.CombinedOutput()
	if _, hasRun := errors.AsType[*exec.ExitError](err); hasRun {
		t.Errorf("%v: %s", err, out)
	} else if err != nil {
		t.Skipf("cannot run as another account: %v", err)
	}
	return true
}

func TestReadOnlyTreeIsCopiedAgain(t *testing.T) {
	if rerunsUnprivileged(t) {
		return
	}

	for _, c := range []struct {
		name       string
		sourceMode fs.FileMode
		cut        int64
		arrives    bool
	}{
		{name: "read-only like its source", sourceMode: 0o555, arrives: true},
		{name: "interrupted", sourceMode: 0o555, cut: MaxSmall / 2},
		{name: "protected on purpose", sourceMode: 0o755},
	} {
		t.Run(c.name, func(t *testing.T) {
			from, to := t.TempDir(), t.TempDir()
			dirs := []string{"", "/sub"}
			newContent := strings.Repeat("x", MaxSmall+1)
			for _, tree := range []struct {
				root, content string
				mode          fs.FileMode
			}{{from, newContent, c.sourceMode}, {to, "old", 0o555}} {
				if err := os.Mkdir(tree.root+"/sub", 0o700); err != nil {
					t.Fatal(err)
				}
				for _, dir := range dirs {
					write(t, tree.root+dir+"/large", tree.content, 0o444)
					if err := os.Chmod(tree.root+dir, tree.mode); err != nil {
						t.Fatal(err)
					}
					t.Cleanup(func() { os.Chmod(tree.root+dir, 0o700) })
				}
			}

			o := attempt{from: from, to: to, base: ".", cut: c.cut}.run(t)
			if succeeded := o.received == nil && o.problems == nil; succeeded != c.arrives {
				t.Errorf("got %+v, want a success: %t", o, c.arrives)
			}

			for _, dir := range dirs {
				if content, _ := os.ReadFile(to + dir + "/large"); (string(content) == newContent) != c.arrives {
					t.Errorf("%s/large has %d bytes, want the new content: %t", dir, len(content), c.arrives)
				}
				if st, err := os.Stat(to + dir); err != nil {
					t.Error(err)
				} else if st.Mode().Perm() != 0o555 {
					t.Errorf("%s/: got mode %04o, want 0555", dir, st.Mode().Perm())
				}
			}
		})
	}
}
