package release

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"fleet.example/fleet/core/depot/filearchive"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/rmtree"
	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/core/workstation/batch/orderspec"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/release/planner"
)

// Export writes a version's scripts and files into a new or empty directory, and its per-machine files too if withEntries
// is set. If "version" is empty, it takes the latest good one. It runs nothing, so it also works for a held version.
func (s *Snapshot) Export(ctx context.Context, r *history.Release, version, dir string, withEntries bool) (wire.ReleaseMark, error) {
	if err := s.shelf.RequireFullKey(r, "fleet release get"); err != nil {
		return wire.ReleaseMark{}, err
	}

	v := r.LatestVersionNamed(version)
	if version == "" {
		if err := r.CheckNoBlockingGap(); err != nil {
			return wire.ReleaseMark{}, fault.Of(err).
				WithSteps(remedy.Fix("specify a version that is in the depot", "release", "get", r.Name+"=VERSION", "DIR").WithPlaceholder())
		}
		v = cmp.Or(r.LastGood(), r.LatestVersionChange())
	}

	switch {
	case v == nil:
		return wire.ReleaseMark{}, r.ErrNoVersion(version)
	case v.UnreadableErr != nil:
		return v.Mark(), v.UnreadableErr
	case withEntries && v.EntriesRevision == 0:
		return v.Mark(), planner.ErrNoEntries(v)
	}

	if err := r.CheckFilesStored(v); err != nil {
		return v.Mark(), err
	}

	return v.Mark(), fillEmptyDirViaScratch(dir, func(scratch string) error {
		if err := exportScripts(v.OpenedBody.Work, scratch); err != nil {
			return err
		}
		if err := s.exportFiles(ctx, v, filepath.Join(scratch, "files")); err != nil || !withEntries {
			return err
		}
		return s.exportEntries(ctx, r, v, scratch)
	})
}

// fillEmptyDirViaScratch lets fill() write into a private directory, and then moves its content to a new or empty directory.
func fillEmptyDirViaScratch(dir string, fill func(scratch string) error) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	if names, err := os.ReadDir(dir); err != nil {
		return err
	} else if len(names) > 0 {
		return fault.Usagef("%s is not empty", dir).WithSteps(remedy.Fix("specify a new directory"))
	}

	scratch, err := os.MkdirTemp(dir, ".incomplete-")
	if err != nil {
		return err
	}
	defer rmtree.Remove(scratch)

	if err := fill(scratch); err != nil {
		return err
	}

	written, err := os.ReadDir(scratch)
	for _, entry := range written {
		if renameErr := os.Rename(filepath.Join(scratch, entry.Name()), filepath.Join(dir, entry.Name())); err == nil {
			err = renameErr
		}
	}

	return err
}

// exportScripts writes the command and the scripts under fixed names, such as "verify". It does not use the scripts' own
// names, because the version's author controls those.
func exportScripts(work orderspec.Work, dir string) error {
	texts := map[string][]byte{"command": []byte(quoteCommand(work) + "\n"), "script": work.Script}
	if p := work.Phases; p != nil && p.Verify != nil {
		texts["verify"] = p.Verify.Content
	}

	if p := work.Phases; p != nil && p.Undo != nil {
		texts["undo"] = p.Undo.Content
	}

	for name, text := range texts {
		if len(text) == 0 {
			continue
		}
		if err := os.WriteFile(filepath.Join(dir, name), text, 0o600); err != nil {
			return err
		}
	}

	return nil
}

func (s *Snapshot) exportFiles(ctx context.Context, v *history.Revision, dir string) error {
	if v.FilesRevision == 0 {
		return nil
	}
	if err := os.Mkdir(dir, 0o700); err != nil {
		return err
	}
	_, err := filearchive.Unpack(v.OpenedBody.Files.Open(ctx, s.shelf.Store), dir, true)
	return localstate.WrapDepotError(err)
}

// exportEntries writes the per-machine files that machines get with a version to dir/each, in the layout that --each
// reads.
func (s *Snapshot) exportEntries(ctx context.Context, r *history.Release, v *history.Revision, dir string) error {
	own := s.sender.entrySetOf(r, v)
	if err := cmp.Or(r.CheckEntrySigners(v), own.ReadEntries(ctx), os.Mkdir(filepath.Join(dir, "each"), 0o700)); err != nil {
		return err
	}

	if link := planner.NamedEachDir(v); link != "each" {
		link = filepath.Join(dir, link)
		if err := cmp.Or(os.Mkdir(filepath.Dir(link), 0o700), os.Symlink("../each", link)); err != nil {
			return err
		}
	}

	names := slices.AppendSeq(history.NamesOf(r.TeamMachines), maps.Keys(own.ByName))
	for _, m := range r.TeamMachines {
		for key, value := range m.Labels {
			names = append(names, key+"="+value)
		}
	}

	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		entry, err := planner.EntryNamed(r, s.sender.entrySetReader(ctx, r), v, name)
		if err == nil && entry.Name == name && orderspec.IsEntryName(name) {
			err = unpackEntry(entry.Archive, dir, filepath.Join(dir, "each", name))
		}
		if err != nil && fault.CodeOf(err) != orderspec.CodeEntryAmbiguous {
			return fmt.Errorf("cannot write the per-machine file for %s: %w", printable.Line(name), err)
		}
	}

	return nil
}

func unpackEntry(archive []byte, parent, path string) error {
	scratch, err := os.MkdirTemp(parent, "entry-")
	if err != nil {
		return err
	}
	defer rmtree.Remove(scratch)

	if _, err := filearchive.Unpack(bytes.NewReader(archive), scratch, true); err != nil {
		return err
	}

	top, err := os.ReadDir(scratch)
	if err != nil {
		return err
	}
	if len(top) != 1 || top[0].Type()&fs.ModeSymlink != 0 { // a later --each would follow the symlink
		return errors.New("it is not a single file or directory")
	}

	return os.Rename(filepath.Join(scratch, top[0].Name()), path)
}
