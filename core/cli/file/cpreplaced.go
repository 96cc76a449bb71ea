package file

import (
	"context"
	"errors"
	"os"
	"strings"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

// Before resuming an unfinished copy, fleet checks that nobody has deleted and recreated the destination. Copied files
// keep their sources' modification times, so they are older than the copy's mark (see cpresume.go). If everything in
// the destination is newer than the mark, it was replaced. Inode numbers cannot show this, because file systems reuse
// them immediately.

// maxListedDirs limits how many directories wasRecreatedSince reads.
const maxListedDirs = 32

var errPartialCopyFound = errors.New("the destination contains a partial copy")

// wasRecreatedSince reports whether nothing is left in the destination from a copy made at copiedAt. It looks only at the
// first maxListedDirs directories, and returns false if it cannot read one.
//
// If the destination contains no files, it counts as replaced only if the copy had finished ("reachedEnd"), because an
// interrupted copy may have created nothing but directories.
func (e copyEndpoint) wasRecreatedSince(ctx context.Context, copiedAt time.Time, reachedEnd bool) bool {
	if modified, err := e.modifiedAt(ctx); err != nil || !modified.After(copiedAt) {
		return false
	}

	hasFiles := false
	dirs := []string{e.resolvedPath}
	for i := 0; i < min(len(dirs), maxListedDirs); i++ {
		err := e.list(ctx, dirs[i], func(name string, isDir bool, modified time.Time) error {
			switch {
			case !modified.After(copiedAt), strings.HasPrefix(name, ".fleet-tmp-"):
				return errPartialCopyFound
			case !isDir:
				hasFiles = true
			case len(dirs) < maxListedDirs:
				dirs = append(dirs, dirs[i]+"/"+name)
			}
			return nil
		})
		if err != nil {
			return false
		}
	}

	return hasFiles || reachedEnd
}

func (e copyEndpoint) modifiedAt(ctx context.Context) (time.Time, error) {
	if e.isLocal() {
		info, err := os.Stat(e.resolvedPath)
		if err != nil {
			return time.Time{}, err
		}
		return info.ModTime(), nil
	}

	info, err := e.agent.Stat(ctx, e.resolvedPath, true)
	if err != nil {
		return time.Time{}, err
	}

	return info.ModifiedAt.Time, nil
}

// list calls each() for the files and directories in a directory at this end, until it returns an error.
func (e copyEndpoint) list(ctx context.Context, dir string, each func(name string, isDir bool, modified time.Time) error) error {
	if !e.isLocal() {
		return e.agent.ListDir(ctx, dir, func(f wire.FileInfo) error {
			if len(f.LinkTarget) > 0 {
				return nil
			}
			return each(string(f.Name), f.Type == wire.FileDirectory, f.ModifiedAt.Time)
		})
	}

	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}

	for _, entry := range entries {
		info, err := entry.Info()
		if err == nil && entry.Type() != os.ModeSymlink {
			err = each(info.Name(), info.IsDir(), info.ModTime())
		}
		if err != nil {
			return err
		}
	}

	return nil
}
