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

// caseCollisionGuard keeps two entries of a source directory from overwriting each other on a file system that ignores case,
// as those of macOS do. It asks the file system only after it has seen two such names. Only the goroutine that calls
// Receiver.Run uses it.
type caseCollisionGuard struct {
	seed            maphash.Seed
	nameHashesByDir map[uint32]map[uint64]bool // hashes of the names in lower case, by directory number
	nameCount       int
	ignoresCase     func(dir *os.File) bool
}

func newCaseGuard() *caseCollisionGuard {
	return &caseCollisionGuard{seed: maphash.MakeSeed(), nameHashesByDir: map[uint32]map[uint64]bool{}, ignoresCase: probeIgnoresCase}
}

// checkAndAdd returns an error if the name would replace an entry that this copy has put into the directory.
func (g *caseCollisionGuard) checkAndAdd(d *incomingDir, name string) error {
	key := maphash.String(g.seed, strings.ToLower(name))
	switch {
	case g.nameHashesByDir[d.id][key]:
		if g.ignoresCase(d.fd) {
			return wire.NewRefusal(wire.CodeExists,
				"%s is not copied: another name in the source differs only in case, and the destination ignores case", displayPathOf(d, name))
		}
	case g.nameCount < maxTrackedNames:
		if g.nameHashesByDir[d.id] == nil {
			g.nameHashesByDir[d.id] = map[uint64]bool{}
		}
		g.nameHashesByDir[d.id][key] = true
		g.nameCount++
	}

	return nil
}

// forgetDir drops the names of a directory whose entries have all arrived.
func (g *caseCollisionGuard) forgetDir(id uint32) {
	g.nameCount -= len(g.nameHashesByDir[id])
	delete(g.nameHashesByDir, id)
}

// probeIgnoresCase reports whether a new file in the directory is also found under its name in upper case.
func probeIgnoresCase(dir *os.File) bool {
	name := randomTempName()
	file, err := openAt(dir, name, unix.O_WRONLY|unix.O_CREAT|unix.O_EXCL, 0o600)
	if err != nil {
		return false
	}
	file.Close()
	defer removeAt(dir, name)
	_, err = statAt(dir, strings.ToUpper(name))
	return err == nil
}
