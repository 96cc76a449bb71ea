package install

import (
	"context"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/steps"
	"fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/system/hostshell"
)

// useSystemDirDiskFacts replaces the disk details in f, which describe the home directory, with those of the
// system-scope data directory.
func useSystemDirDiskFacts(ctx context.Context, conn *ssh.Conn, f *hostshell.Facts) error {
	dirs, err := agentpath.Resolve(agentpath.Facts{Scope: agentpath.ScopeSystem, Account: f.User})
	if err != nil {
		return err
	}
	disk, err := conn.CollectFacts(ctx, hostshell.BaseDirForRoot(dirs.Data))
	if err == nil {
		disk.HasPasswordlessSudo, disk.GitVersion = f.HasPasswordlessSudo, f.GitVersion
		*f = *disk
	}
	return err
}

const execMount = `d=/var/lib/fleet-agent; mkdir -p $d && { grep -q "^$d " /etc/fstab || echo "$d $d none bind,exec,nosuid,nofail 0 0" >>/etc/fstab; } && mount $d`

// checkSystemMountFlags returns an error if the disk is mounted read-only or noexec. Call useSystemDirDiskFacts first.
func checkSystemMountFlags(f *hostshell.Facts) error {
	hint := "mount a file system with the options rw and exec at /var/lib/fleet-agent"
	if !f.BaseUnwritable {
		hint += ", as root with:\n" + execMount
	}

	hint += "\nor " + steps.OwnAccountHint
	switch {
	case f.BaseUnwritable:
		return fault.New(fault.Refused, "data_read_only", "%s is read-only", f.ExistingBaseDir).WithHint("%s", hint)
	case f.BaseNoExec:
		return fault.New(fault.Refused, "data_noexec", "programs cannot run in %s (noexec)", f.ExistingBaseDir).WithHint("%s", hint)
	}

	return nil
}
