package server

import (
	"archive/tar"
	"bytes"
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
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/core/system/rmtree"
	"fleet.example/fleet/core/system/tarfiles"
)

// savedDirs are the directories in a backup. The lists come before the shelves, because a deposit stores its list last. A backup
// of a running depot therefore has the files of each of its lists.
var savedDirs = []string{teamsDir, invitedDir, shelvesDir}

// unpackedFile exists while all that the directory has is from a backup, so that another Restore may replace it.
const unpackedFile = "unpacked"

// Backup writes a tar archive with the depot's key, the teams' lists and directories, and the shelves. It leaves out the slots,
// which have the output and files of orders. The depot can be running.
func Backup(w io.Writer, dir string) error {
	archive := tar.NewWriter(w)
	saved := map[string]bool{}
	// The shelves are listed twice, because a version that is published meanwhile can remove the files of an earlier one.
	for _, sub := range append(slices.Clone(savedDirs), shelvesDir) {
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
	own, err := os.ReadFile(filepath.Join(dir, identityFile))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	mark := restoremark.Open(dir)
	state := restoremark.State{Digest: invitation.Hex()}
	if _, notUnpacked := os.Lstat(filepath.Join(dir, unpackedFile)); own != nil && notUnpacked != nil {
		err = checkSameDepot(archive, own)
	} else if err = mark.Set(state); err == nil {
		err = unpack(archive, dir)
	}
	switch {
	case err != nil:
		return fmt.Errorf("cannot restore the depot: %w", err)
	case invitation.IsZero():
		return openRestored(dir, mark)
	}
	return mark.Set(state)
}

func checkSameDepot(archive io.Reader, own []byte) error {
	var saved []byte
	err := tarfiles.Each(archive, func(name string, _ int64, content io.Reader) (err error) {
		if name == identityFile {
			saved, err = io.ReadAll(io.LimitReader(content, int64(len(own))+1))
		}
		return err
	})
	if err == nil && !bytes.Equal(saved, own) {
		return errors.New("its directory has the key of another depot; move that directory away")
	}
	return err
}

func unpack(archive io.Reader, dir string) error {
	if err := durable.WriteFile(filepath.Join(dir, unpackedFile), nil, 0o600); err != nil {
		return err
	}
	for _, sub := range savedDirs {
		if err := rmtree.Remove(filepath.Join(dir, sub)); err != nil {
			return err
		}
	}
	complete := false
	err := tarfiles.Each(archive, func(name string, _ int64, content io.Reader) error {
		complete = name == identityFile
		if !complete && !slices.Contains(savedDirs, path.Dir(name)) {
			return fmt.Errorf("this depotd does not know the file %q", name)
		}
		return tarfiles.Extract(filepath.Join(dir, name), content)
	})
	if err == nil && !complete {
		return io.ErrUnexpectedEOF
	}
	return err
}
