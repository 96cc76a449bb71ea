package install

import (
	"cmp"
	"context"
	"fmt"
	"path"
	"reflect"
	"strings"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/steps"
	"fleet.example/fleet/core/ssh/sshlink"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/system/hostshell"
)

// checkPlatform returns an error if the host does not meet the requirements for an install.
func checkPlatform(f *hostshell.Facts, scope string) error {
	if err := f.CheckSupported(); err != nil {
		return err
	}

	refuse := func(code, hint, format string, args ...any) error {
		return fault.New(fault.Refused, code, format, args...).WithHint("%s", hint)
	}
	for _, t := range []string{"tar", "gzip"} {
		if !f.InstalledTools[t] {
			return refuse("missing_tool", "install "+t+" on the machine", "the machine has no %s", t)
		}
	}

	if !f.InstalledTools["sha256sum"] && !f.InstalledTools["shasum"] && !f.InstalledTools["openssl"] {
		return refuse("missing_tool", "install coreutils or openssl on the machine", "the machine needs sha256sum, shasum or openssl, but none is installed")
	}

	if scope == agentpath.ScopeSystem {
		if f.UID != 0 && !f.HasPasswordlessSudo {
			return refuse("no_root",
				"use --scope user, or allow the account to use sudo without a password; or use --sudo, which installs the agent as root and can prompt for a password",
				"--scope system requires root, but %s is not root on the machine", f.User)
		}
		return checkSystemMountFlags(f)
	}

	what, where := "the home directory "+f.Home, f.Home
	if f.ExistingBaseDir != "" && f.ExistingBaseDir != f.Home {
		what, where = f.ExistingBaseDir, f.ExistingBaseDir
	}

	switch {
	case f.HomeMissing && !path.IsAbs(f.XDGDataHome):
		return refuse("no_home", "create the home directory for the account, or use --scope system", "the home directory %s does not exist", f.Home)
	case f.BaseUnwritable && f.BaseOwnedByOther && strings.HasPrefix(where, f.Home+"/"):
		return refuse("home_read_only", "use --scope system, or run on the machine: "+hostshell.CommandLine([]string{"sudo", "chown", f.User, where}),
			"%s belongs to another account", where)
	case f.BaseUnwritable:
		return refuse("home_read_only", "make "+where+" writable for the account, or use --scope system", "%s is read-only", what)
	case f.BaseNoExec:
		return refuse("home_noexec", "use --scope system, or set XDG_DATA_HOME on the machine to a directory that is not mounted noexec",
			"programs cannot run in %s (noexec)", what)
	}

	return nil
}

// preparePlatform chooses the scope, the artifact and the service manager. It checks all preconditions before it creates
// and locks the data directory, so that a refused install leaves nothing on the machine.
func (op *installer) preparePlatform(ctx context.Context) (bool, string, error) {
	host, err := op.env.newInstallationFinder(ctx, op.conn, sshlink.Link{})
	if err != nil {
		return false, "", err
	}

	all, err := listInstalled(ctx, op.conn.Conn, host.locations.DirsByScope)
	if err != nil {
		return false, "", err
	}

	if op.inst, err = op.chooseAndCheckScope(ctx, host, all); err != nil {
		return false, "", err
	}

	var current steps.StoredVersion
	if len(all) > 0 {
		if current, err = op.inst.ReadCurrentVersion(ctx); err != nil {
			return false, "", err
		}
	}

	if err := op.chooseArtifact(ctx, current); err != nil {
		return false, "", err
	}
	if err := op.inst.ChooseAndCheckManager(ctx, op.opts.ServiceManager); err != nil {
		return false, "", err
	}
	if err := op.createLockedDataDir(ctx); err != nil {
		return false, "", err
	}

	inst := op.inst
	if inst.DiskState.CurrentVersion != current.ID { // another install has changed the version before this one got the lock
		if current, err = inst.ReadCurrentVersion(ctx); err != nil {
			return false, "", err
		}
		if err := op.chooseArtifact(ctx, current); err != nil {
			return false, "", err
		}
	}

	note, err := inst.RecordSharedHome(ctx, host.locations.OtherHostInstalls)
	if len(all) == 1 && all[0].scope != inst.Scope && host.locations.ConflictingHost == "" {
		note += fmt.Sprintf("; the account's installation in %s scope remains as a separate machine; to remove it, run: %s",
			all[0].scope, inst.UninstallCommand(all[0].scope, all[0].machineID))
	}

	return false, fmt.Sprintf("%s, %s scope, %s%s", inst.Facts, inst.Scope, inst.ManagerName(), note), err
}

// chooseAndCheckScope picks the scope, and checks that the host can have an installation there. `all` lists the
// account's existing installations.
func (op *installer) chooseAndCheckScope(ctx context.Context, host *installationFinder, all []foundInstallation) (*steps.Installation, error) {
	scope := op.opts.Scope
	if op.conn.UsesSudo() {
		scope = agentpath.ScopeSystem
	}

	if scope == "" {
		existing, err := chooseScope(preferAdmitted(all), sshlink.Link{})
		if err != nil {
			return nil, err
		}
		scope = cmp.Or(existing, steps.DefaultScope(host.facts))
	}

	if err := steps.DetectSudoIfNeeded(ctx, op.conn, host.facts, scope); err != nil {
		return nil, err
	}

	if scope == agentpath.ScopeSystem {
		if err := useSystemDirDiskFacts(ctx, op.conn.Conn, host.facts); err != nil {
			return nil, err
		}
	}

	if err := checkPlatform(host.facts, scope); err != nil {
		return nil, err
	}

	dirs, err := host.locations.DirsFor(scope)
	if err != nil {
		return nil, err
	}

	return op.env.NewInstallation(op.conn, host.facts, scope, dirs), nil
}

// createLockedDataDir creates the data directory, locks it and reads its state. It does not wait for the lock.
func (op *installer) createLockedDataDir(ctx context.Context) error {
	inst := op.inst
	if err := inst.MakeDataDir(ctx); err != nil {
		return err
	}

	if err := op.conn.TryLock(ctx, inst.Dirs.Data); err != nil {
		return err
	}

	// Another install may have changed the service record before this one got the lock.
	record, err := inst.ReadServiceRecord(ctx)
	if err != nil {
		return err
	}

	if !reflect.DeepEqual(record, inst.ServiceRecord) {
		inst.ServiceRecord = record
		inst.CloseManagerPlugin()
		if err := inst.ChooseAndLaunchManager(ctx, op.opts.ServiceManager); err != nil {
			return err
		}
	}

	inst.ResolveRuntimeDir()
	inst.RemoteShell.ServiceManager = inst.ManagerName()
	if err := inst.LoadOrInitState(ctx); err != nil {
		return err
	}

	return inst.ClaimForHost(ctx)
}
