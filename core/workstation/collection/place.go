package collection

import (
	"bytes"
	"errors"
	"io/fs"
	"path"
	"strings"
	"time"

	"fleet.example/fleet/core/depot/filearchive"
	"fleet.example/fleet/core/protocol/wire"
)

// arrival is what decides where a complete file goes. A part is the start of a file that earlier archives brought.
type arrival struct {
	isLate, isCut          bool
	hasPart, continuesPart bool
}

type destination int

const (
	toName  destination = iota // its real name
	toPart                     // it becomes the file's part
	toAside                    // the replaced files
)

// placement says where a file goes, and what happens to the former part.
type placement struct {
	to             destination
	movesPartAside bool // beforehand
	removesPart    bool // afterward, since the file starts with all of it
}

func (a arrival) placement() placement {
	isPartStale := a.hasPart && !a.continuesPart
	movesPartAside := isPartStale && !a.isLate // the part of a newer archive stays

	switch {
	case !a.isCut:
		return placement{to: toName, movesPartAside: movesPartAside, removesPart: a.continuesPart}
	case a.isLate && !a.continuesPart:
		return placement{to: toAside}
	default:
		return placement{to: toPart, movesPartAside: movesPartAside}
	}
}

// occupant is something that exists at a file's name, or where one of its directories belongs.
type occupant struct {
	isAtName, isDir bool
	isSameFile      bool // the change only confirms it
	isContinued     bool // the new file starts with all of it
}

type resolution int

const (
	leaveOccupant resolution = iota
	extendOccupant
	moveOccupantAside
	moveArrivalAside
)

func (o occupant) resolution(isLate bool) resolution {
	switch {
	case !o.isAtName && o.isDir, o.isSameFile:
		return leaveOccupant
	case o.isContinued:
		return extendOccupant
	case isLate:
		return moveArrivalAside
	default:
		return moveOccupantAside
	}
}

// place gives a complete file its name, or makes it the part of its file.
func (s *saver) place(entry string, change filearchive.Change) error {
	name := string(change.Name)
	if s.waitsForDatabase(entry, change) {
		return s.keep(entry, name)
	}
	content, err := s.digest(entry)
	if err != nil {
		return err
	}

	key := wire.NameDigest(name)
	part := path.Join(partialDir, s.id, key)
	plan := arrival{
		isLate: s.isLate, isCut: change.IsCut,
		hasPart: s.exists(part), continuesPart: s.continues(entry, part),
	}.placement()

	if plan.movesPartAside {
		if err := s.keep(part, ".partial-"+key); err != nil {
			return err
		}
	}
	switch plan.to {
	case toAside:
		return s.keep(entry, ".partial-"+key)
	case toPart:
		delete(s.entries, part) // the new content may have the same size and time
		return s.rename(entry, part)
	}

	hasRoom, err := s.makeRoom(entry, name)
	if err != nil {
		return err
	}
	if !hasRoom {
		return s.keep(entry, name)
	}
	if err := s.giveName(entry, change, content); err != nil {
		return err
	}

	if !plan.removesPart {
		return nil
	}
	if err := s.flushDirs(); err != nil {
		return err
	}
	return s.root.Remove(part)
}

// makeRoom moves away a file or link where a directory belongs, or anything at the name that the entry does not continue.
// It returns false if the entry must give way instead.
func (s *saver) makeRoom(entry, name string) (hasRoom bool, _ error) {
	elements := strings.Split(name, "/")
	for i := range elements {
		leading := path.Join(elements[:i+1]...)
		local := path.Join(s.machine.Dir, leading)
		delete(s.machine.Links, wire.NameDigest(leading))

		info, err := s.root.Lstat(local)
		switch {
		case errors.Is(err, fs.ErrNotExist):
			s.listed[local] = true // it is about to be created
			continue
		case err != nil:
			return false, err
		case !s.isListed(local):
			return false, errSpelling
		}

		found := occupant{isAtName: leading == name, isDir: info.IsDir()}
		if found.isAtName {
			found.isSameFile = entry == local
			found.isContinued = !found.isSameFile && s.continues(entry, local)
		}

		switch found.resolution(s.isLate) {
		case extendOccupant:
			s.machine.Growing[wire.NameDigest(name)] = true
		case moveArrivalAside:
			return false, nil
		case moveOccupantAside:
			if err := s.keep(local, leading); err != nil {
				return false, err
			}
		}
	}
	return true, nil
}

// giveName renames a file into the room that makeRoom made, and indexes it.
func (s *saver) giveName(entry string, change filearchive.Change, content wire.FileStart) error {
	name := string(change.Name)
	elements, dest := strings.Split(name, "/"), path.Join(s.machine.Dir, name)
	if err := s.moveCompanions(entry, change, content); err != nil {
		return err
	}
	if err := s.makeDirs(elements[:len(elements)-1], change.DirModes); err != nil {
		return err
	}

	_ = s.root.Chtimes(entry, time.Time{}, time.Unix(change.ModTime, int64(change.Nanos))) // the index serves a disk that refuses
	if err := s.rename(entry, dest); err != nil {
		return err
	}
	info, err := s.root.Lstat(dest)
	if err != nil {
		return err
	}

	s.put(indexEntry{change.Name, content, change.FileTime, info.ModTime().UnixNano()})
	s.isPlaced[name] = true
	return nil
}

func (s *saver) receipt() filearchive.Receipt {
	return filearchive.Receipt{IsLate: s.isLate, IsIncomplete: s.HasMore || len(s.Failures) > 0}
}

func (s *saver) isSQLite(files ...string) bool { return filearchive.IsSQLite(s.openRegular, files...) }

func (s *saver) waitsForDatabase(entry string, change filearchive.Change) bool {
	database := filearchive.DatabaseOf(string(change.Name))
	isPlaced, isSent := s.isPlaced[database]
	return change.WaitsForDatabase(s.receipt(), isSent, isPlaced) && s.isSQLite(path.Join(s.machine.Dir, database), entry)
}

// moveCompanions takes a database's companions away before it changes.
func (s *saver) moveCompanions(entry string, change filearchive.Change, content wire.FileStart) error {
	name := string(change.Name)
	dest := path.Join(s.machine.Dir, name)
	for _, suffix := range filearchive.CompanionSuffixes {
		if !s.exists(dest+suffix) || !s.isSQLite(append([]string{entry}, filearchive.LogsOf(dest)...)...) {
			continue
		}

		held, err := s.content(dest)
		hasSameContent := err == nil && bytes.Equal(held.SHA256, content.SHA256)
		if !change.DisplacesCompanions(s.receipt(), hasSameContent) {
			return nil
		}
		if err := s.keep(dest+suffix, name+suffix); err != nil {
			return err
		}
	}
	return nil
}
