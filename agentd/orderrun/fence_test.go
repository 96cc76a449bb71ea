package orderrun

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"slices"
	"testing"

	"fleet.example/fleet/agentd/shim"
	"fleet.example/fleet/core/depot/filearchive"
	"fleet.example/fleet/core/protocol/wire"
)

func TestFenceLetsOnlyRegularFilesBelowItsDirectoryOut(t *testing.T) { // R37
	top := t.TempDir()
	build := exec.CommandContext(t.Context(), "sh", "-euc", `mkdir -p data/agent/sub data2
		for f in data/day data/agent/key data/agent/sub/key data2/secret; do echo x >$f; done
		ln -s data mounted; cd data; mkfifo pipe
		ln -s day latest; ln -s ../data2 out; ln -s "$PWD/../data2/secret" absolute; ln -s agent/key inward`)

	build.Dir = top
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("the command failed: %v, output: %s", err, string(out))
	}

	for _, c := range []struct {
		below, path string
		want        []string
	}{
		{"data", "data", []string{"data/day"}},
		{"data", "data/latest", []string{"latest"}},
		{"mounted", "mounted/day", []string{"day"}},
		{"data", "data/out", nil},
		{"data", "data/out/secret", nil},
		{"data", "data/out/../data2/secret", nil},
		{"data", "data/absolute", nil},
		{"data", "data2/secret", nil},
		{"data", "data/pipe", nil},
		{"data", "data/inward", nil},
		{"data", "data/agent/key", nil},
		{"data/agent/sub", "data/agent/sub/key", nil},
	} {
		fence := FetchFence{AllowedBelow: []string{top + "/" + c.below}, ExceptDirs: []string{top + "/mounted/agent"}}
		got := fetchedNames(t, &carrierPlan{FetchPaths: []wire.Exact{wire.Exact(top + "/" + c.path)}, FencedFetch: &fencedFetch{FetchFence: fence}})
		if !slices.Equal(got, c.want) {
			t.Errorf("%s below %s: got %q, want %q", c.path, c.below, got, c.want)
		}
	}
}

func TestFenceDoesNotMoveWithLinkOfAnotherAccount(t *testing.T) { // R37
	link := t.TempDir() + "/out"
	if err := os.Symlink(t.TempDir(), link); err != nil {
		t.Fatal(err)
	}
	if err := os.Lchown(link, 12345, 12345); err != nil {
		t.Skip("only root can give a link away:", err)
	}
	if file, err := (&FetchFence{AllowedBelow: []string{link}}).Open(link); err == nil {
		file.Close()
		t.Error("the fence has followed the link")
	}
}

func TestFenceReportsVanishedFileAsMissing(t *testing.T) { // R62
	dir := t.TempDir()
	fence := FetchFence{AllowedBelow: []string{dir}}
	for _, path := range []string{dir + "/day.tmp", "/etc/passwd"} { // it must not tell what exists outside
		if _, err := fence.Open(path); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("%s: got %v, want a missing file", path, err)
		}
	}
}

func fetchedNames(t *testing.T, p *carrierPlan) (names []string) {
	session, unpacked := t.TempDir(), t.TempDir()
	packFetchArchive(session, p, io.Discard)
	archive, err := os.Open(session + "/" + shim.FetchedFile)
	if err != nil {
		t.Fatal(err)
	}
	defer archive.Close()

	if _, err := filearchive.Unpack(archive, unpacked, false); err != nil {
		t.Fatal(err)
	}

	fs.WalkDir(os.DirFS(unpacked), ".", func(name string, entry fs.DirEntry, err error) error {
		if err == nil && !entry.IsDir() {
			names = append(names, name)
		}
		return err
	})

	return names
}
