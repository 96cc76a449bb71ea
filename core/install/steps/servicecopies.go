package steps

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path"
	"slices"

	"fleet.example/fleet/core/install/osservice"
	"fleet.example/fleet/core/install/servicestate"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/core/system/hostshell"
)

// backupDir is the directory in the data directory that holds overwritten edits.
const backupDir = "service-backups"

// overwriteFile is the journal of the last overwrite that ran on the machine, relative to the data directory.
const overwriteFile = backupDir + "/last-overwrite.json"

// backUpEdits copies the edited files that the change will overwrite, and returns the paths of the copies.
func (c *serviceChange) backUpEdits(ctx context.Context) (backups []string, err error) {
	for i, f := range c.oldLayout.Files {
		if !slices.Contains(c.editedPaths, f.Path) {
			continue
		}
		if info, err := c.inst.RemoteShell.Stat(ctx, f.Path); err == nil { // an edit can add a password, which a restore must not expose
			c.oldLayout.Files[i].Mode = f.Mode & info.Mode.Perm()
		}

		name := path.Base(f.Path) + "." + servicestate.HashFile(f.Path, f.Content).SHA256[:8]
		backup := path.Join(c.inst.Dirs.Data, backupDir, name)
		if _, err := c.inst.RemoteShell.WriteFile(ctx, backup, f.Content, 0o600, false); err != nil {
			return nil, fmt.Errorf("cannot back up %s: %w", f.Path, err)
		}
		backups = append(backups, backup)
	}

	if len(backups) == 0 || c.onWorkstation {
		return backups, nil
	}

	b, err := json.Marshal(journal{OldLayout: c.oldLayout, NextLayout: c.nextLayout, PriorState: c.priorState})
	if err == nil {
		_, err = c.inst.RemoteShell.WriteFile(ctx, path.Join(c.inst.Dirs.Data, overwriteFile), b, 0o600, false)
	}

	return backups, err
}

// UndoOverwrite returns to the files that the last overwrite replaced.
func (s LocalServiceStep) UndoOverwrite(ctx context.Context) error {
	c, err := s.newChange(ctx, ServiceRequest{})
	if err != nil {
		return err
	}
	if c.inst.systemScopeLacksRoot() { // the account can write the journal
		return errors.New("only root can change the service files")
	}

	b, err := durable.ReadPrivate(path.Join(s.Dirs.Data, overwriteFile), maxJournal)
	if err != nil {
		return err
	}

	var j journal
	if err := json.Unmarshal(b, &j); err != nil {
		return fmt.Errorf("%s is damaged: %w", overwriteFile, err)
	}

	c.oldLayout = j.OldLayout
	c.nextLayout = j.NextLayout
	c.priorState = j.PriorState
	return c.restoreOldLayout(ctx)
}

// savedLayoutDir holds a file for each non-root account whose system service was changed. It lists the last two layouts
// that were replaced, the newest first. Only root can write it, so root may install its contents. What the account
// reports only chooses among them.
const savedLayoutDir = "/var/lib/fleet-agent-service"

// savedLayout is a layout that was in use, and the state that described it.
type savedLayout struct {
	Layout serviceLayout      `json:"Layout"`
	State  servicestate.State `json:"State"`
}

func (inst *Installation) savedLayoutFile() string {
	return fmt.Sprintf("%s/%d.json", savedLayoutDir, inst.Facts.UID)
}

// readSavedLayouts returns the copies that belong to the registered service. A damaged file counts as empty.
func (inst *Installation) readSavedLayouts(ctx context.Context) ([]savedLayout, error) {
	if !inst.systemScopeLacksRoot() {
		return nil, nil
	}

	script := hostshell.Script{Body: `[ ! -e "$1" ] || cat "$1"`, Args: []string{inst.savedLayoutFile()}, MaxStdout: maxJournal}
	b, err := inst.RemoteShell.RunForOutput(ctx, true, script)
	if err != nil {
		return nil, fmt.Errorf("cannot read the previous service files: %w", err)
	}

	var copies []savedLayout
	if json.Unmarshal(b, &copies) != nil {
		return nil, nil
	}

	return slices.DeleteFunc(copies, func(r savedLayout) bool {
		return r.Layout.Record.Manager != inst.ServiceRecord.Manager || r.Layout.Record.Unit != inst.ServiceRecord.Unit
	}), nil
}

func (inst *Installation) removeSavedLayouts(ctx context.Context) error {
	if !inst.systemScopeLacksRoot() {
		return nil
	}
	return inst.removeAsRoot(ctx, inst.savedLayoutFile())
}

// saveOldLayout stands in for the journal when the step runs on the workstation. It saves the old layout. If an
// interruption left unproven files on the disk, it instead makes the last saved layout the one to restore.
func (c *serviceChange) saveOldLayout(ctx context.Context) error {
	if !c.inst.systemScopeLacksRoot() {
		return nil
	}

	if c.priorState.FilesUnproven {
		if len(c.savedLayouts) > 0 && containsAll(c.priorState.WrittenFiles, osservice.FileHashes(c.savedLayouts[0].Layout.Files)) {
			c.oldLayout = c.savedLayouts[0].Layout
			c.priorState = c.savedLayouts[0].State
		}
		return nil
	}

	others := slices.DeleteFunc(c.savedLayouts, func(r savedLayout) bool {
		return r.hasExactlyFiles(osservice.FileHashes(c.oldLayout.Files)) || r.hasFilesBeforeEdits(c.priorState.WrittenFiles)
	})
	b, err := json.Marshal(append([]savedLayout{{c.oldLayout, c.priorState}}, others[:min(len(others), 1)]...))
	if err == nil {
		_, err = c.inst.RemoteShell.WriteFile(ctx, c.inst.savedLayoutFile(), b, 0o600, true)
	}

	return err
}

func (r savedLayout) hasExactlyFiles(files []servicestate.FileHash) bool {
	return slices.Equal(osservice.FileHashes(r.Layout.Files), files)
}

// hasFilesBeforeEdits reports whether the copy has the given files, apart from an administrator's edits.
func (r savedLayout) hasFilesBeforeEdits(files []servicestate.FileHash) bool {
	return len(files) > 0 && slices.Equal(r.State.WrittenFiles, files)
}

func containsAll(all, some []servicestate.FileHash) bool {
	return !slices.ContainsFunc(some, func(w servicestate.FileHash) bool { return !slices.Contains(all, w) })
}

// useSavedLayout makes the saved layout with the given files the new one, and reports whether there is one. The
// layout can contain edits, unless the user asked to overwrite them.
func (c *serviceChange) useSavedLayout(files []servicestate.FileHash) bool {
	i := slices.IndexFunc(c.savedLayouts, func(r savedLayout) bool {
		return r.hasExactlyFiles(files) || (r.hasFilesBeforeEdits(files) && !c.req.OverwriteEdits)
	})
	if i < 0 || c.switchesManager() {
		return false
	}
	c.nextLayout = c.savedLayouts[i].Layout
	c.renderedHashes = files
	return true
}
