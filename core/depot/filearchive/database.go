package filearchive

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"fleet.example/fleet/core/protocol/wire"
)

// This file has the rules for SQLite, for both ends of an archive: a database never lies beside a companion from another of its states.

// snapshotCommand copies a busy database in one transaction, whereas .backup starts over after each write. VACUUM INTO refuses an
// existing file, and the timeout outlasts a writer's lock.
const snapshotCommand = `rm -f COPY && sqlite3 FILE '.timeout 60000' "VACUUM INTO 'COPY'"`

// CompanionSuffixes end the names of the files that belong to an SQLite database. Beside another state of it, they destroy rows.
var CompanionSuffixes = []string{"-journal", "-wal", "-shm"}

// sqliteMagics begin a database, a write-ahead log and a journal. An encrypted database has only the last two.
var sqliteMagics = []string{"SQLite format 3\x00", "\x37\x7f\x06", "\xd9\xd5\x05\xf9"}

// DatabaseOf returns the name of the database that a file would belong to, or "".
func DatabaseOf(name string) string {
	for _, suffix := range CompanionSuffixes {
		if database, found := strings.CutSuffix(name, suffix); found && !strings.HasSuffix(database, "/") && DatabaseOf(database) == "" {
			return database
		}
	}
	return ""
}

// IsSQLite reports whether any of the files is a database, a write-ahead log or a journal. It skips those that open refuses.
func IsSQLite(open func(path string) (*os.File, error), paths ...string) bool {
	return slices.ContainsFunc(paths, func(path string) bool {
		file, err := open(path)
		if err != nil {
			return false
		}
		defer file.Close()

		head, _ := io.ReadAll(io.LimitReader(file, int64(len(sqliteMagics[0]))))
		return slices.ContainsFunc(sqliteMagics, func(magic string) bool { return strings.HasPrefix(string(head), magic) })
	})
}

// LogsOf returns the companions whose first bytes identify a database, even an encrypted one.
func LogsOf(database string) []string { return []string{database + "-wal", database + "-journal"} }

// TravelsWithCompanions reports whether the author sends a changed database with all of its companions, and none of them if it
// leaves the database out.
func (c Change) TravelsWithCompanions() bool {
	isInDirectory := strings.Contains(string(c.Name), "/")
	return c.IsExact && (isInDirectory || c.IsNamedDatabase)
}

// Receipt is what the receiver of an archive knows when it saves one of its files.
type Receipt struct {
	IsLate       bool // a newer archive was already saved
	IsIncomplete bool // the archive leaves files out
}

// WaitsForDatabase reports whether a companion must stay away from the receiver's copy of its database, which may be from another
// state. isSent and isPlaced say whether the archive contains the database, and whether that now has its name.
func (c Change) WaitsForDatabase(r Receipt, isSent, isPlaced bool) bool {
	if isPlaced || DatabaseOf(string(c.Name)) == "" {
		return false
	}

	mayBeLeftOut := r.IsIncomplete && !c.TravelsWithCompanions() // an older agent can leave a database out without a word
	return isSent || r.IsLate || mayBeLeftOut
}

// DisplacesCompanions reports whether the receiver must take a database's companions away before it saves the database. The archive
// brings back those that still belong to it.
func (c Change) DisplacesCompanions(r Receipt, hasSameContent bool) bool {
	namesAllCompanions := c.TravelsWithCompanions() && !r.IsLate
	return namesAllCompanions || !hasSameContent
}

// sibling returns the file whose name differs from f's only in its end, if it is to be packed.
func (p *Packer) sibling(f source, name string) (_ source, found bool) {
	if i := strings.LastIndex(name, "/"); i >= 0 {
		f.path = f.path[:strings.LastIndex(f.path, "/")] + name[i:]
	} else if f.path, found = p.pathInNamedDatabase(name); !found { // other neighbors of a fetched path were not asked for
		return f, false
	}

	f.name = name
	return f, !p.Exclude.Match(name, false) && isRegular(f.path)
}

// pathInNamedDatabase returns the path of a database that was added by itself, or of one of its companions.
func (p *Packer) pathInNamedDatabase(name string) (path string, found bool) {
	database := name
	if owner := DatabaseOf(name); owner != "" {
		database = owner
	}
	path, found = p.namedDatabases[database]
	return path + name[len(database):], found
}

func isRegular(path string) bool {
	info, err := os.Lstat(path)
	return err == nil && info.Mode().IsRegular()
}

// companionsOf returns the companions that are to be packed with a file.
func (p *Packer) companionsOf(f source) (companions []source) {
	for _, suffix := range CompanionSuffixes {
		if companion, found := p.sibling(f, f.name+suffix); found && DatabaseOf(companion.name) == f.name {
			companion.isCompanion = true
			companions = append(companions, companion)
		}
	}
	return companions
}

// addWithCompanions packs a file and its companions. It returns errBusy if the database changed meanwhile.
func (p *Packer) addWithCompanions(f source, mayCut bool) error {
	group := append([]source{f}, p.companionsOf(f)...)
	if len(group) == 1 && p.Held == nil {
		return p.addFile(f, mayCut)
	}

	before, _ := p.stat(f.path)
	isHeld := func(name string, info fs.FileInfo) bool {
		return p.Held != nil && info != nil && p.Held.Has(wire.HeldFileOf(name, info))
	}
	hasChanged := !isHeld(f.name, before)

	for _, member := range group {
		if !hasChanged { // otherwise the receiver keeps only the companions that the archive mentions
			if info, _ := p.stat(member.path); isHeld(member.name, info) {
				continue
			}
		}
		whole := p.wholeFiles
		err := p.addFile(member, mayCut)
		if err == errPostponed && p.postponed == nil {
			p.postponed = &f
		}
		mayContinue := err == errPostponed && mayCut
		if err != nil && !mayContinue {
			return err
		} else if p.wholeFiles == whole { // a companion waits if its database does
			break
		}
	}

	if len(group) > 1 && before != nil {
		if now, err := p.stat(f.path); err != nil || !isSameState(before, now) {
			return errBusy
		}
	}
	return nil
}

// addNamedFile packs a regular file that was added by itself. If it is an SQLite database, it brings its companions.
func (p *Packer) addNamedFile(path, name string, info fs.FileInfo) error {
	if companionPath, found := p.pathInNamedDatabase(name); found {
		if companion, err := os.Stat(companionPath); err == nil && os.SameFile(companion, info) {
			return nil // its database has brought it
		}
		return p.recordNameClash(path)
	}

	database, isDatabase := p.locateDatabase(path, name)
	if !isDatabase {
		return p.add(path, name, info)
	}

	p.namedDatabases[name] = database
	group := []source{{path: database, name: name}}
	group = append(group, p.companionsOf(group[0])...)
	if err := p.checkReadable(group[1:]); err != nil {
		return p.RecordFailure(fmt.Errorf("%s: this SQLite database is incomplete without %w", path, err))
	}

	for _, member := range group {
		if err := p.add(member.path, member.name, info); err != nil {
			return err
		}
	}
	return nil
}

// locateDatabase reports whether a file can have companions. SQLite keeps them beside the target of a link.
func (p *Packer) locateDatabase(path, name string) (database string, found bool) {
	if p.Rewind == nil || DatabaseOf(name) != "" || p.Exclude.Match(name, false) {
		return "", false
	}

	database = path
	if !isRegular(path) {
		database, _ = filepath.EvalSymlinks(path) // after a failure, no file below exists
	}
	candidates := slices.DeleteFunc(append([]string{database}, LogsOf(database)...), func(c string) bool { return !isRegular(c) })
	return database, database != "" && IsSQLite(p.open, candidates...)
}

// checkReadable returns an error for a companion that exists but cannot be opened. Packer.Open may call a refused file missing.
func (p *Packer) checkReadable(companions []source) error {
	for _, companion := range companions {
		var err error
		for range maxReads { // a journal comes and goes with each transaction
			var file *os.File
			if file, err = p.open(companion.path); err == nil {
				file.Close()
				break
			}
		}

		hasVanished := errors.Is(err, fs.ErrNotExist) && !isRegular(companion.path)
		if err != nil && !hasVanished {
			return fmt.Errorf("%s: %w", filepath.Base(companion.path), err)
		}
	}
	return nil
}
