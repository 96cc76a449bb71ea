package filecopy

import (
	"hash/maphash"
	"os"
	"strings"

	"golang.org/x/sys/unix"

	"fleet.example/fleet/core/protocol/wire"
)

// maxTrackedNames limits how many names of unfinished directories a receiver remembers.
const maxTrackedNames = 1 << 18

// caseGuard keeps two entries of a source directory from overwriting each other on a file system that ignores case,
// as those of macOS do. It asks the file system only after it has seen two such names. Only the goroutine that calls
// Receiver.Run uses it.
type caseGuard struct {
	seed        maphash.Seed
	names       map[uint32]map[uint64]bool // hashes of the names in lower case, by directory number
	count       int
	ignoresCase func(dir *os.File) bool
}

func newCaseGuard() *caseGuard {
	return &caseGuard{seed: maphash.MakeSeed(), names: map[uint32]map[uint64]bool{}, ignoresCase: ignoresCase}
}

// checkAndAdd returns an error if the name would replace an entry that this copy has put into the directory.
func (g *caseGuard) checkAndAdd(d *inDir, name string) error {
	key := maphash.String(g.seed, strings.ToLower(name))
	switch {
	case g.names[d.id][key]:
		if g.ignoresCase(d.fd) {
			return wire.NewRefusal(wire.CodeExists,
				"%s is not copied: another name in the source differs only in case, and the destination ignores case", pathOf(d, name))
		}
	case g.count < maxTrackedNames:
		if g.names[d.id] == nil {
			g.names[d.id] = map[uint64]bool{}
		}
		g.names[d.id][key] = true
		g.count++
	}

	return nil
}

// forgetDir drops the names of a directory whose entries have all arrived.
func (g *caseGuard) forgetDir(id uint32) {
	g.count -= len(g.names[id])
	delete(g.names, id)
}

// ignoresCase reports whether a new file in the directory is also found under its name in upper case.
func ignoresCase(dir *os.File) bool {
	name := randomName()
	file, err := openAt(dir, name, unix.O_WRONLY|unix.O_CREAT|unix.O_EXCL, 0o600)
	if err != nil {
		return false
	}
	file.Close()
	defer removeAt(dir, name)
	_, err = statAt(dir, strings.ToUpper(name))
	return err == nil
}
