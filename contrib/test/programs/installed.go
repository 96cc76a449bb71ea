package programs

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"fleet.example/fleet/core/system/clipath"
)

// emptySystem is a value of clipath.SystemRoot below which nothing is installed.
const emptySystem = "/nonexistent"

// IgnoreInstalled makes the code in this test program ignore /etc/fleet, /usr/lib/fleet and /usr/libexec/fleet. Call
// it before the first test starts.
func IgnoreInstalled() { clipath.SystemRoot = emptySystem }

// withEmptySystem extends the flags of go build so that they do for a program what IgnoreInstalled does for a test.
func withEmptySystem(flags []string) []string {
	const set = "-X fleet.example/fleet/core/system/clipath.SystemRoot=" + emptySystem
	flags = slices.Clone(flags)
	at := slices.Index(flags, "-ldflags")
	if at < 0 {
		return append(flags, "-ldflags", "-s "+set)
	}
	flags[at+1] += " " + set
	return flags
}

// PathWithoutFleet returns a value for PATH with the programs of this process's PATH, except those named fleet-NAME,
// which fleet would offer as commands. A directory that has such a program is replaced by one with symbolic links.
func PathWithoutFleet(t testing.TB) string {
	t.Helper()
	isCommand := func(e os.DirEntry) bool { return strings.HasPrefix(e.Name(), "fleet-") }
	dirs := filepath.SplitList(os.Getenv("PATH"))
	for i, dir := range dirs {
		entries, _ := os.ReadDir(dir) // PATH often names directories that do not exist
		if !slices.ContainsFunc(entries, isCommand) {
			continue
		}
		dirs[i] = t.TempDir()
		for _, e := range slices.DeleteFunc(entries, isCommand) {
			if err := os.Symlink(filepath.Join(dir, e.Name()), filepath.Join(dirs[i], e.Name())); err != nil {
				t.Fatal(err)
			}
		}
	}

	return strings.Join(dirs, string(os.PathListSeparator))
}
