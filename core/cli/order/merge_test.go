package order

import (
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"
)

func TestFetchNeverMixesTwoStatesOfDatabase(t *testing.T) {
	const header = "SQLite format 3\x00"
	write := func(files map[string]string) string {
		tree := fstest.MapFS{}
		for name, content := range files {
			tree[name] = &fstest.MapFile{Data: []byte(content)}
		}
		dir := t.TempDir()
		if err := os.CopyFS(dir, tree); err != nil {
			t.Fatal(err)
		}
		return dir
	}

	for _, c := range []struct {
		name            string
		have, fetched   map[string]string
		want, differing string
	}{
		{"former database", map[string]string{"db": header + "old"}, map[string]string{"db": header, "db-wal": "log", "x": ""}, "db x", "db"},
		{"former log", map[string]string{"db-wal": "old"}, map[string]string{"db": header}, "db-wal", "db-wal"},
		{"same database", map[string]string{"db": header}, map[string]string{"db": header, "db-wal": "log"}, "db db-wal", ""},
		{"no database", map[string]string{"db-wal": "old"}, map[string]string{"db": "text"}, "db db-wal", ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			to := write(c.have)
			differing, err := moveWithoutOverwriting(write(c.fetched), to)
			for i := range differing {
				differing[i] = filepath.Base(differing[i])
			}

			names, _ := fs.Glob(os.DirFS(to), "*")
			if err != nil || strings.Join(names, " ") != c.want || strings.Join(differing, " ") != c.differing {
				t.Errorf("got %q with the conflicts %q, %v; want %q with %q", names, differing, err, c.want, c.differing)
			}
		})
	}
}
