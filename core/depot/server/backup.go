package server

import (
	"archive/tar"
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"fleet.example/fleet/core/protocol/restoremark"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/core/system/rmtree"
	"fleet.example/fleet/core/system/tarfiles"
)

// backupDirs are the directories in a backup. The lists come before the shelves, because a deposit stores its list last. A backup
// of a running depot therefore has the files of each of its lists.
var backupDirs = []string{teamsDir, invitedDir, shelvesDir}

// unpackedMarker exists while all that the directory has is from a backup, so that another Restore may replace it.
const unpackedMarker = "unpacked"

// Backup writes a tar archive with the depot's key, the teams' lists and directories, and the shelves. It leaves out the slots,
// which have the output and files of orders. The depot can be running.
func Backup(w io.Writer, dir string) error {
	archive := tar.NewWriter(w)
	saved := map[string]bool{}
	// The shelves are listed twice, because a version that is published meanwhile can remove the files of an earlier one.
	for _, sub := range append(slices.Clone(backupDirs), shelvesDir) {
		entries, err := os.ReadDir(filepath.Join(dir, sub))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}

		for _, e := range entries {
			name := path.Join(sub, e.Name())
			if saved[name] || strings.HasPrefix(e.Name(), ".") {
				continue
			}
			saved[name] = true
			if err := tarfiles.AddFile(archive, name, filepath.Join(dir, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
				return err
			}
		}
	}

	if err := tarfiles.AddFile(archive, identityFile, filepath.Join(dir, identityFile)); err != nil { // it shows that the archive is complete
		return err
	}

	return archive.Close()
}

// Restore unpacks what Backup has written, and sets the mark for the secret with this digest, unless that is zero. A directory
// that still has the same depot keeps its content, which is newer. Restore can be repeated, also after an interruption.
func Restore(archive io.Reader, dir string, invitation secret.Digest) error {
	lock, err := lockDirectory(dir)
	if err != nil {
		return err
	}
	defer lock.Close()

	mark := restoremark.ForDataDir(dir)
	r := &restorer{dir: dir, markState: restoremark.State{SecretDigest: invitation.Hex()}}
	err = r.clearUnlessOwnData(mark)
	if err == nil {
		err = tarfiles.Walk(archive, r.restoreFile)
	}

	switch {
	case err != nil || !r.sawIdentityFile:
		return fmt.Errorf("cannot restore the depot: %w", cmp.Or(err, io.ErrUnexpectedEOF))
	case invitation.IsZero():
		return clearRestoreMark(dir, mark)
	}

	return mark.Set(r.markState)
}

// restorer is one run of Restore.
type restorer struct {
	dir               string
	markState         restoremark.State
	keepsExistingData bool // the directory has data that is not from a backup
	sawIdentityFile   bool
}

func (r *restorer) hasFile(name string) bool {
	_, err := os.Lstat(filepath.Join(r.dir, name))
	return !errors.Is(err, fs.ErrNotExist)
}

func (r *restorer) clearUnlessOwnData(mark *restoremark.Mark) error {
	r.keepsExistingData = r.hasFile(shelvesDir) && !r.hasFile(unpackedMarker)
	if r.keepsExistingData {
		return nil
	}

	if err := mark.Set(r.markState); err != nil {
		return err
	}
	if err := durable.WriteFile(filepath.Join(r.dir, unpackedMarker), nil, 0o600); err != nil {
		return err
	}

	for _, sub := range backupDirs {
		if err := rmtree.Remove(filepath.Join(r.dir, sub)); err != nil {
			return err
		}
	}

	return nil
}

func (r *restorer) restoreFile(name string, _ int64, content io.Reader) error {
	r.sawIdentityFile = name == identityFile
	if !r.sawIdentityFile && !slices.Contains(backupDirs, path.Dir(name)) {
		return fmt.Errorf("this version of depotd does not recognize the file %q", name)
	}

	if path.Dir(name) == teamsDir {
		text, err := io.ReadAll(io.LimitReader(content, signerfile.MaxTeamText))
		if err != nil {
			return err
		}
		r.recordListAndKeys(text)
		content = bytes.NewReader(text)
	}

	switch {
	case name == identityFile && r.hasFile(name):
		return r.checkSameIdentity(content)
	case name != identityFile && r.keepsExistingData:
		return nil
	}

	return tarfiles.WriteFileDurably(filepath.Join(r.dir, name), content)
}

func (r *restorer) recordListAndKeys(text []byte) {
	inForce, _ := teamlist.LoadMembership(text) // a damaged chain counts as none
	if inForce == nil {
		return
	}
	r.markState.SavedListsAndKeys = append(r.markState.SavedListsAndKeys, string(inForce.CurrentList.Digest))
	for _, key := range inForce.Keys {
		r.markState.SavedListsAndKeys = append(r.markState.SavedListsAndKeys, key.Fingerprint)
	}
}

func (r *restorer) checkSameIdentity(content io.Reader) error {
	own, err := os.ReadFile(filepath.Join(r.dir, identityFile))
	if err != nil {
		return err
	}
	saved, err := io.ReadAll(io.LimitReader(content, int64(len(own))+1))
	if err == nil && !bytes.Equal(saved, own) {
		return errors.New("its directory contains a different key; move the directory out of the way, or move only its " +
			identityFile + " to keep the stored data")
	}
	return err
}
