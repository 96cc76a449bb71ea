package planner

import (
	"strings"
	"testing"

	"fleet.example/fleet/core/depot"
)

// holdingsOf has a machine for each letter, which names its files. "-" has none.
func holdingsOf(letters string) (machines []InstalledFiles) {
	for _, letter := range letters {
		files := string(letter)
		machines = append(machines, InstalledFiles{MachineName: files, VersionNumber: int64(letter), ArchiveDigest: strings.Trim(files, "-")})
	}
	return machines
}

func TestBasesOfPatches(t *testing.T) { // R53
	for machines, want := range map[string]string{"": "", "-t": "", "aab": "ab", "ab": "ba", "aabcd": "adc", "ppabc": "cba"} {
		if got := strings.Join(ChoosePatchBases([]string{"t", "p"}, holdingsOf(machines)), ""); got != want {
			t.Errorf("%s: got %q, want %q", machines, got, want)
		}
	}
}

func TestPlanNamesWholeDownloads(t *testing.T) {
	machines := append(holdingsOf("abc-"), InstalledFiles{MachineName: "new"})
	notes := FullDownloadNotes(MinPatchableSize, []string{"a"}, machines)
	ends := []string{
		"no earlier version is installed: new",
		"no patch from the installed version: b,c",
		"files of the installed version: -",
	}
	if len(notes) != len(ends) || !strings.HasPrefix(notes[1], "2 machines download the whole version (65.5 kB") {
		t.Fatalf("got %q", notes)
	}

	for i, end := range ends {
		if !strings.HasSuffix(notes[i], end) {
			t.Errorf("got %q, want %q", notes[i], end)
		}
	}

	if notes := FullDownloadNotes(MinPatchableSize-1, nil, machines); notes != nil {
		t.Errorf("a small version has the notes %q", notes)
	}
}

func TestWhenVersionGetsPatchFromNothing(t *testing.T) {
	for _, c := range []struct {
		storedMiB int64
		machines  string
		want      bool
	}{{1, "ab", true}, {1, "-", true}, {1, "at", false}, {0, "b", false}, {5, "b", false}} {
		target := &depot.ShelfArchive{ArchiveSHA256: "t", SizeBytes: 10 << 20, StoredBytes: c.storedMiB << 20}
		if got := WantsBaselessPatch(target, []string{"a"}, holdingsOf(c.machines)); got != c.want {
			t.Errorf("%+v: got %v", c, got)
		}
	}
}

func TestPatchOfMajorityComesFirst(t *testing.T) {
	patches := []*depot.ShelfPatch{{BaseSHA256: "inherited"}, {}, {BaseSHA256: "b"}, {BaseSHA256: "a"}}
	SortPatches(patches, []string{"a", "b"})
	if patches[0].BaseSHA256 != "a" || patches[3].BaseSHA256 != "" {
		t.Errorf("the first base is %q, and the last %q", patches[0].BaseSHA256, patches[3].BaseSHA256)
	}
}
