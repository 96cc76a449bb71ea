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
	for i, f := range c.oldConfig.Files {
		if !slices.Contains(c.editedPaths, f.Path) {
			continue
		}
		if info, err := c.inst.RemoteShell.Stat(ctx, f.Path); err == nil { // an edit can add a password, which a restore must not expose
			c.oldConfig.Files[i].Mode = f.Mode & info.Mode.Perm()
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

	b, err := json.Marshal(serviceJournal{OldConfig: c.oldConfig, NextConfig: c.nextConfig, PriorState: c.priorState})
	if err == nil {
		_, err = c.inst.RemoteShell.WriteFile(ctx, path.Join(c.inst.Dirs.Data, overwriteFile), b, 0o600, false)
	}

	return backups, err
}

// RestoreEditedFiles returns to the files that the last overwrite replaced.
func (s LocalServiceStep) RestoreEditedFiles(ctx context.Context) error {
	c, err := s.newChange(ctx, ServiceRequest{})
	if err != nil {
		return err
	}
	if c.inst.isNonRootSystemScope() { // the account can write the journal
		return errors.New("only root can change the service files")
	}

	b, err := durable.ReadPrivate(path.Join(s.Dirs.Data, overwriteFile), maxJournal)
	if err != nil {
		return err
	}

	var j serviceJournal
	if err := json.Unmarshal(b, &j); err != nil {
		return fmt.Errorf("%s is damaged: %w", overwriteFile, err)
	}

	c.oldConfig = j.OldConfig
	c.nextConfig = j.NextConfig
	c.priorState = j.PriorState
	return c.restoreOldConfig(ctx)
}

// savedConfigDir holds a file for each non-root account whose system service was changed. It lists the last two configs
// that were replaced, the newest first. Only root can write it, so root may install its contents. What the account
// reports only chooses among them.
const savedConfigDir = "/var/lib/fleet-agent-service"

// savedServiceConfig is a config that was in use, and the state that described it.
type savedServiceConfig struct {
	Layout serviceConfig      `json:"Layout"`
	State  servicestate.State `json:"State"`
}

func (inst *Installation) savedServiceConfigFile() string {
	return fmt.Sprintf("%s/%d.json", savedConfigDir, inst.Facts.UID)
}

// readSavedServiceConfigs returns the copies that belong to the registered service. A damaged file counts as empty.
func (inst *Installation) readSavedServiceConfigs(ctx context.Context) ([]savedServiceConfig, error) {
	if !inst.isNonRootSystemScope() {
		return nil, nil
	}

	script := hostshell.Script{Body: `[ ! -e "$1" ] || cat "$1"`, Args: []string{inst.savedServiceConfigFile()}, MaxStdout: maxJournal}
	b, err := inst.RemoteShell.RunForOutput(ctx, true, script)
	if err != nil {
		return nil, fmt.Errorf("cannot read the previous service files: %w", err)
	}

	var copies []savedServiceConfig
	if json.Unmarshal(b, &copies) != nil {
		return nil, nil
	}

	return slices.DeleteFunc(copies, func(r savedServiceConfig) bool {
		return r.Layout.Record.Manager != inst.ServiceRecord.Manager || r.Layout.Record.Unit != inst.ServiceRecord.Unit
	}), nil
}

func (inst *Installation) removeSavedServiceConfigs(ctx context.Context) error {
	if !inst.isNonRootSystemScope() {
		return nil
	}
	return inst.removeAsRoot(ctx, inst.savedServiceConfigFile())
}

// saveOldConfig stands in for the journal when the step runs on the workstation. It saves the old config. If an
// interruption left unproven files on the disk, it instead makes the last saved config the one to restore.
func (c *serviceChange) saveOldConfig(ctx context.Context) error {
	if !c.inst.isNonRootSystemScope() {
		return nil
	}

	if c.priorState.FilesUnproven {
		if len(c.savedConfigs) > 0 && containsAll(c.priorState.WrittenFiles, osservice.FileHashes(c.savedConfigs[0].Layout.Files)) {
			c.oldConfig = c.savedConfigs[0].Layout
			c.priorState = c.savedConfigs[0].State
		}
		return nil
	}

	others := slices.DeleteFunc(c.savedConfigs, func(r savedServiceConfig) bool {
		return r.hasExactlyFiles(osservice.FileHashes(c.oldConfig.Files)) || r.hasFilesBeforeEdits(c.priorState.WrittenFiles)
	})
	b, err := json.Marshal(append([]savedServiceConfig{{c.oldConfig, c.priorState}}, others[:min(len(others), 1)]...))
	if err == nil {
		_, err = c.inst.RemoteShell.WriteFile(ctx, c.inst.savedServiceConfigFile(), b, 0o600, true)
	}

	return err
}

func (c savedServiceConfig) hasExactlyFiles(files []servicestate.FileHash) bool {
	return slices.Equal(osservice.FileHashes(c.Layout.Files), files)
}

// hasFilesBeforeEdits reports whether the copy has the given files, apart from an administrator's edits.
func (c savedServiceConfig) hasFilesBeforeEdits(files []servicestate.FileHash) bool {
	return len(files) > 0 && slices.Equal(c.State.WrittenFiles, files)
}

func containsAll(all, some []servicestate.FileHash) bool {
	return !slices.ContainsFunc(some, func(w servicestate.FileHash) bool { return !slices.Contains(all, w) })
}

// useSavedConfig makes the saved config with the given files the new one, and reports whether there is one. The
// config can contain edits, unless the user asked to overwrite them.
func (c *serviceChange) useSavedConfig(files []servicestate.FileHash) bool {
	i := slices.IndexFunc(c.savedConfigs, func(r savedServiceConfig) bool {
		if r.hasExactlyFiles(files) {
			return true
		}
		return r.hasFilesBeforeEdits(files) && !c.req.OverwriteEdits
	})
	if i < 0 || c.switchesManager() {
		return false
	}
	c.nextConfig = c.savedConfigs[i].Layout
	c.renderedHashes = files
	return true
}
