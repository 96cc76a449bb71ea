package teamdir

import (
	"os"
	"path/filepath"
	"strings"

	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/durable"
)

// Outbox is a private directory with a copy of each file that this computer has written, until the depot has it.
type Outbox string

// fileLimits has the maximum size of a file in each subdirectory, in bytes.
var fileLimits = map[string]int{ListsDir: teamlist.MaxFile, PeopleDir: teamlist.MaxFile, KeysDir: maxSealedKey,
	SettingsDir: maxChange, MachinesDir: maxChange, ImagesDir: maxChange}

// isOwnName reports whether a name is safe for a file: it stays inside the directory, and ends with the digest of the
// content.
func isOwnName(name string, f teamlist.File) bool {
	sub, base, _ := strings.Cut(name, "/")
	prefix, fits := strings.CutSuffix(base, uniqueName("", f))
	validSize := len(f) > 0 && len(f) <= fileLimits[sub]
	return fits && validSize && wire.CheckName(prefix) == nil && prefix[0] != '.'
}

// Add is a function for Writer.Writing.
func (o Outbox) Add(name string, f teamlist.File) error {
	if !isOwnName(name, f) { // somebody has renamed it
		name = filepath.Join(filepath.Dir(name), uniqueName("file", f))
	}
	if err := os.MkdirAll(string(o), 0o700); err != nil {
		return err
	}
	return durable.WriteFile(o.path(name), f, 0o600)
}

func (o Outbox) path(name string) string {
	return filepath.Join(string(o), strings.Replace(name, "/", " ", 1))
}

// AddAccepted adds the files that are in force, and the sealed keys. The person must have agreed to them.
func (o Outbox) AddAccepted(a *Accepted) error {
	for name, f := range a.Chain.Files {
		if err := o.Add(name, f); err != nil {
			return err
		}
	}
	teamKeys, err := names(a.View.Dir, KeysDir)
	for _, name := range teamKeys {
		name = filepath.Join(KeysDir, name)
		if f, _ := readFile(a.View.Dir, name, maxSealedKey); isOwnName(name, f) && err == nil {
			err = o.Add(name, f)
		}
	}
	return err
}

// HasList reports whether a list waits.
func (o Outbox) HasList(list *teamlist.Signed) bool { return o.has(chainListFile(list)) }

func (o Outbox) has(name string) bool {
	_, err := os.Lstat(o.path(name))
	return err == nil
}

// Len returns the number of files that wait.
func (o Outbox) Len() int {
	found, _ := names(string(o), "") // files reports the error
	return len(found)
}

func (o Outbox) files() (map[string]teamlist.File, error) {
	found, err := names(string(o), "")
	files := map[string]teamlist.File{}
	for _, base := range found {
		f, err := readFile(string(o), base, maxChange)
		if err != nil {
			return nil, err
		}
		files[strings.Replace(base, " ", "/", 1)] = f
	}
	return files, err
}

// Deliverable returns the part of a computer's lists that machines may get (invariant 11). It leaves out the added keys that
// wait in the outbox, and the latest lists while they wait there and take no right away.
func (o Outbox) Deliverable(inForce *teamlist.InForce) *teamlist.InForce {
	if o.Len() == 0 {
		return inForce
	}
	head := inForce.Head
	for o.HasList(head) && onlyAdds(inForce, head) {
		head = inForce.List(head.Previous[0])
	}
	var stored []teamlist.File
	for _, added := range inForce.Added {
		signer, _ := teamlist.FindKey(inForce.Keys, added.Signer)
		if added.File != nil && !o.has(additionFile(signer.Comment, added.File)) {
			stored = append(stored, added.File)
		}
	}
	return inForce.At(head, stored)
}

// onlyAdds reports whether a list keeps all rights of the list before it. That is never so for a first list or a merge.
func onlyAdds(inForce *teamlist.InForce, list *teamlist.Signed) bool {
	if len(list.Previous) != 1 {
		return false
	}
	return inForce.List(list.Previous[0]).Within(&list.Roster)
}
