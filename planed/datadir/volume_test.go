package datadir

import (
	"errors"
	"io/fs"
	"os"
	"testing"

	"fleet.example/fleet/contrib/test/tier"
)

func TestUndoFSGroupChangesOnlyWhatKubeletChanged(t *testing.T) {
	tier.NeedLinux(t)
	const mounted = fs.ModeSetgid | 0o770
	for name, c := range map[string]struct {
		dir, file, want fs.FileMode
		symlink         bool
	}{
		"mounted":          {dir: mounted, file: 0o660, want: 0o600},
		"no setgid bit":    {dir: 0o770, file: 0o660, want: 0o660},
		"world-readable":   {dir: mounted, file: 0o664, want: 0o664},
		"group only reads": {dir: mounted, file: 0o640, want: 0o640},
		"symlink":          {dir: mounted, file: 0o660, want: 0o660, symlink: true},
	} {
		dir := t.TempDir()
		file := dir + "/key"
		if c.symlink {
			if err := os.Symlink(t.TempDir()+"/key", file); err != nil {
				t.Fatal(err)
			}
		}

		if err := errors.Join(os.Chmod(dir, c.dir), os.WriteFile(file, nil, 0o600), os.Chmod(file, c.file)); err != nil {
			t.Fatal(err)
		}

		UndoFSGroupPermissions(dir)
		st, err := os.Stat(file)
		if err != nil {
			t.Fatal(err)
		}
		if st.Mode() != c.want {
			t.Errorf("%s: got mode %v, want %v", name, st.Mode(), c.want)
		}
	}
}
