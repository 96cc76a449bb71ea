package cli

import (
	"os"
	"path/filepath"

	"fleet.example/fleet/agentd/installation"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/system/diskspace"
)

// resolveAndCreateDirs finds the directories of the installation.
func (e *enrollment) resolveAndCreateDirs() error {
	e.serviceScope = agentpath.ScopeUser
	if e.account.UID == 0 {
		e.serviceScope = agentpath.ScopeSystem // a user-scope service of root might stop when root logs out
	}

	var err error
	if d := e.globals.dataDir; d != "" {
		if e.dirs.Data, err = filepath.Abs(d); err != nil {
			return err
		}
		e.dirs.Runtime = filepath.Join(e.dirs.Data, "run")
	} else {
		f := installation.LocalPathFacts(e.account, e.Getenv)
		f.Scope = e.serviceScope
		if e.dirs, err = installation.ResolveDirs(f); err != nil {
			return err
		}

		if err := e.refuseOtherScope(f); err != nil {
			return err
		}

		// In system scope, all accounts share the parent directory. A failure to create it is ignored here,
		// because makeDataDir reports it below.
		if parent := filepath.Dir(e.dirs.Data); e.serviceScope == agentpath.ScopeSystem && os.MkdirAll(parent, 0o755) == nil {
			os.Chmod(parent, 0o755)
		}
	}

	if rec, err := installation.ReadServiceRecord(e.dirs.Data); err == nil && rec.RuntimeDir != "" {
		e.dirs.Runtime = rec.RuntimeDir // keep the recorded directory: the agent and its sessions have their sockets in it
	}

	if r := e.globals.runtimeDir; r != "" {
		if e.dirs.Runtime, err = filepath.Abs(r); err != nil {
			return err
		}
	}

	return makeDataDir(e.dirs.Data)
}

// warnOfLowSpace runs the free-space check of an install over SSH. It does not refuse, because the files may still fit, and a
// machine that joins at its first boot has no user who could free space.
func (e *enrollment) warnOfLowSpace() {
	freeKiB, freeInodes := int64(-1), int64(-1)
	disk, _ := diskspace.Of(e.dirs.Data)
	if disk.TotalBytes > 0 {
		freeKiB = disk.FreeBytes >> 10
	}
	if disk.TotalInodes > 0 {
		freeInodes = disk.FreeInodes
	}

	if err := artifact.CheckSpace(e.dirs.Data, freeKiB, freeInodes); err != nil {
		e.Notef("warning: %v, so joining or a later update may fail", err)
	}
}

// refuseOtherScope returns an error if the account has no agent in the chosen scope (user or system) but has one in the
// other scope. Enrolling would register the same account as a second machine.
func (e *enrollment) refuseOtherScope(f agentpath.Facts) error {
	registered := func(d agentpath.Dirs) bool {
		_, err := installation.ReadServiceRecord(d.Data)
		return err == nil
	}

	if f.Scope = agentpath.ScopeSystem; e.serviceScope == agentpath.ScopeSystem {
		f.Scope = agentpath.ScopeUser
	}

	other, err := installation.ResolveDirs(f)
	if err != nil || registered(e.dirs) || !registered(other) {
		return nil
	}

	agentd := command.Quote(filepath.Join(other.Data, agentpath.CurrentLink, artifact.Agent))
	return fault.New(fault.Refused, "other_scope", "this account already has an agent in %s scope, in %s", f.Scope, other.Data).
		WithHint("to update that agent, run %s update BUNDLE; to enroll a new one, uninstall that agent first", agentd)
}
