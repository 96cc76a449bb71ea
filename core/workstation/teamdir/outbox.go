package teamdir

import (
	"os"
	"path/filepath"
	"strings"

	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/durable"
)

// Outbox is the path of a private directory that holds a copy of each file that this workstation wrote, until the file
// has been uploaded to the depot.
type Outbox string

// fileLimits has the maximum size of a file in each subdirectory, in bytes.
var fileLimits = map[string]int{ListsDir: teamlist.MaxFile, PeopleDir: teamlist.MaxFile, KeysDir: maxSealedKey,
	SettingsDir: maxChangeBytes, MachinesDir: maxChangeBytes, ImagesDir: maxChangeBytes}

// nameMatchesContent reports whether "name" is a valid name for the file f: it is inside a known subdirectory, and ends with the
// digest of f. It also checks the size of f.
func nameMatchesContent(name string, f teamlist.SignedFile) bool {
	sub, base, _ := strings.Cut(name, "/")
	prefix, fits := strings.CutSuffix(base, nameWithDigest("", f))
	validSize := len(f) > 0 && len(f) <= fileLimits[sub]
	validPrefix := wire.CheckName(prefix) == nil && prefix[0] != '.'
	return fits && validSize && validPrefix
}

// Add queues a file for upload. It is meant to be assigned to Writer.BeforeWrite.
func (o Outbox) Add(name string, f teamlist.SignedFile) error {
	if !nameMatchesContent(name, f) { // someone has renamed it
		name = filepath.Join(filepath.Dir(name), nameWithDigest("file", f))
	}
	if err := os.MkdirAll(string(o), 0o700); err != nil {
		return err
	}
	return durable.WriteFile(o.path(name), f, 0o600)
}

func (o Outbox) path(name string) string {
	return filepath.Join(string(o), strings.Replace(name, "/", " ", 1))
}

// AddAllAcceptedFiles queues every accepted file and the encrypted team keys for upload. This publishes them to the team, so
// the caller must have the user's consent.
func (o Outbox) AddAllAcceptedFiles(a *AcceptedState) error {
	for name, f := range a.Chain.SignedFilesByPath {
		if err := o.Add(name, f); err != nil {
			return err
		}
	}

	teamKeys, err := listFileNames(a.View.Dir, KeysDir)
	for _, name := range teamKeys {
		name = filepath.Join(KeysDir, name)
		if f, _ := readNormalizedFile(a.View.Dir, name, maxSealedKey); nameMatchesContent(name, f) && err == nil {
			err = o.Add(name, f)
		}
	}

	return err
}

// HasList reports whether a member list is waiting to be uploaded.
func (o Outbox) HasList(list *teamlist.SignedList) bool { return o.has(chainListFileName(list)) }

func (o Outbox) has(name string) bool {
	_, err := os.Lstat(o.path(name))
	return err == nil
}

// Len returns the number of files waiting to be uploaded.
func (o Outbox) Len() int {
	found, _ := listFileNames(string(o), "") // Outbox.files reports the error later
	return len(found)
}

func (o Outbox) files() (map[string]teamlist.SignedFile, error) {
	found, err := listFileNames(string(o), "")
	files := map[string]teamlist.SignedFile{}
	for _, base := range found {
		f, err := readNormalizedFile(string(o), base, maxChangeBytes)
		if err != nil {
			return nil, err
		}
		files[strings.Replace(base, " ", "/", 1)] = f
	}
	return files, err
}

// ListsSafeForMachines returns the member lists and added keys that may be sent to machines (invariant 11). It holds back those
// that are still waiting to be uploaded, because colleagues cannot fetch them yet. A list that revokes a right is never
// held back, nor are the lists before it.
func (o Outbox) ListsSafeForMachines(inForce *teamlist.Membership) *teamlist.Membership {
	if o.Len() == 0 {
		return inForce
	}

	head := inForce.CurrentList
	for o.HasList(head) && onlyAddsRights(inForce, head) {
		head = inForce.List(head.PreviousDigests[0])
	}

	var stored []teamlist.SignedFile
	for _, added := range inForce.AcceptedAdditions {
		signer, _ := teamlist.FindKey(inForce.Keys, added.SignerFingerprint)
		if added.SignedFile != nil && !o.has(additionFileName(signer.Comment, added.SignedFile)) {
			stored = append(stored, added.SignedFile)
		}
	}

	return inForce.AtList(head, stored)
}

// onlyAddsRights reports whether a member list keeps every right that its predecessor granted. It returns false for a team's
// first list and for a merge.
func onlyAddsRights(inForce *teamlist.Membership, list *teamlist.SignedList) bool {
	if len(list.PreviousDigests) != 1 {
		return false
	}
	return inForce.List(list.PreviousDigests[0]).GrantsNoMoreThan(&list.Roster)
}
