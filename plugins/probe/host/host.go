// Package host is the probe plugin fleet-probe-host, which runs on every machine.
// It checks whether the agent's service survives logouts and reboots, and whether
// there is enough disk space, inodes and memory. It also checks the clock, and
// whether the credential could be stored.
//
// It uses only the SDK's Host and changes nothing. If one check cannot find out the state of the machine, the
// whole probe fails, because an unknown state must not be reported as healthy.
package host

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"fleet.example/fleet/plugins/logind"
	"fleet.example/fleet/plugins/sdk"
	"fleet.example/fleet/plugins/sdk/floor"
	"fleet.example/fleet/plugins/sdk/timesync"
)

// The codes of the findings.
const (
	LingerDisabled       = "linger_disabled"
	LoginBoundService    = "login_bound_service"
	NotAtBoot            = "not_at_boot"
	DiskFloor            = "disk_floor"
	MemoryFloor          = "memory_floor"
	InodeFloor           = "inode_floor"
	ClockSkew            = "clock_skew"
	CredentialUnwritable = "credential_unwritable"
)

// A machine that crosses a "block" threshold accepts no work. Crossing a "warn" threshold only causes a warning.
// Package floor has the thresholds for disk space and memory.
const (
	inodeBlock = 1000
	inodeWarn  = 10000

	skewWarn = 10 * time.Second
)

// repairHint ends the remedy of a blocker that holds ordinary orders.
const repairHint = "; without SSH: fleet run MACHINE --repair -- "

// Describe returns the plugin's description.
func Describe(version string) sdk.Description {
	return sdk.Description{
		Name: "host", Version: version, Targets: []string{"linux", "darwin"},
		Summary: "checks the service, disk, memory, clock and credential",
		Commands: [][]string{{"sysctl", "-n", "kern.memorystatus_level"}, {"sysctl", "-n", "hw.memsize"}, {"crontab", "-l"}, killSettingsCommand,
			logind.FileSystemTypeCommand("/*"), logind.AttributesCommand("/*")},
	}
}

// Probe implements sdk.Probe. Its zero value is ready to use.
type Probe struct{}

// Codes returns the codes of all findings.
func (Probe) Codes() []string {
	return []string{LingerDisabled, LoginBoundService, NotAtBoot, DiskFloor, MemoryFloor, InodeFloor, ClockSkew, CredentialUnwritable}
}

// Probe runs all checks.
func (Probe) Probe(ctx context.Context, h sdk.Host) ([]sdk.Finding, error) {
	f, err := h.Facts(ctx)
	if err != nil {
		return nil, err
	}
	if f.DataDir == "" {
		return nil, errors.New("the data directory is unknown")
	}

	found := []sdk.Finding{}
	for _, check := range []func(context.Context, sdk.Host, sdk.Facts) ([]sdk.Finding, error){
		checkServiceNeeds, checkDiskAndInodes, checkMemory, checkClockSkew, checkCredentialWritable,
	} {
		fs, err := check(ctx, h, f)
		if err != nil {
			return nil, err
		}
		found = append(found, fs...)
	}

	return found, nil
}

// checksByNeed maps each requirement that a service manager can declare to the function that checks it.
var checksByNeed = map[string]func(context.Context, sdk.Host, sdk.Facts) ([]sdk.Finding, error){
	sdk.NeedLinger:     checkLinger,
	sdk.NeedLogin:      reportStopsAtLogout,
	sdk.NeedFirstLogin: warnStartNeedsLogin,
	sdk.NeedBackground: checkLogoutKill,
	sdk.NeedCrontab:    checkCronRebootEntry,
}

// checkServiceNeeds checks whether the agent's service will still run after the account's last logout, and start after a
// reboot. It checks only the requirements that the service manager plugin declares.
func checkServiceNeeds(ctx context.Context, h sdk.Host, f sdk.Facts) ([]sdk.Finding, error) {
	if f.Scope == "" { // the agent is not installed yet
		return nil, nil
	}

	var found []sdk.Finding
	for _, need := range f.ServiceNeeds {
		isAboutLogin := need == sdk.NeedLinger || need == sdk.NeedLogin
		if f.Scope == sdk.ScopeSystem && isAboutLogin {
			continue // a system service belongs to no login
		}

		check := checksByNeed[need]
		if check == nil {
			continue // skip unknown requirements, which come from a newer service manager plugin
		}

		unmet, err := check(ctx, h, f)
		if err != nil {
			return nil, err
		}

		for _, n := range unmet {
			if !slices.ContainsFunc(found, func(o sdk.Finding) bool { return o.Code == n.Code }) {
				found = append(found, n)
			}
		}
	}

	return found, nil
}

func checkLinger(ctx context.Context, h sdk.Host, f sdk.Facts) ([]sdk.Finding, error) {
	on, err := logind.Lingers(ctx, h, f.User)
	if err != nil || on {
		return nil, err
	}
	if logind.HomeNeedsLogin(ctx, h) {
		return []sdk.Finding{{Code: LingerDisabled, Severity: sdk.SeverityWarn, Detail: logind.LockedHomeDetail,
			Remedy: "to run it without a login, install it with --scope system or in another account"}}, nil
	}
	return []sdk.Finding{{
		Code: LingerDisabled, Severity: sdk.SeverityBlock,
		Detail: "the agent and its sessions stop when the account's last login closes, and the agent does not start at boot",
		Remedy: logind.EnableLingerCommand(f.User),
	}}, nil
}

func reportStopsAtLogout(context.Context, sdk.Host, sdk.Facts) ([]sdk.Finding, error) {
	return []sdk.Finding{{
		Code: LoginBoundService, Severity: sdk.SeverityBlock,
		Detail: "the agent stops when the account's last login closes, and does not start at boot",
		Remedy: "fleet install HOST --scope system",
	}}, nil
}

func warnStartNeedsLogin(context.Context, sdk.Host, sdk.Facts) ([]sdk.Finding, error) {
	return []sdk.Finding{{
		Code: NotAtBoot, Severity: sdk.SeverityWarn,
		Detail: "after a reboot, the agent does not start until the account logs in",
		Remedy: "turn on automatic login; or allow the account to use sudo without a password, then run fleet uninstall MACHINE and fleet install HOST --scope system",
	}}, nil
}

// checkCronRebootEntry returns a finding if the crontab has no @reboot line that runs a program under DATA/service/.
func checkCronRebootEntry(ctx context.Context, h sdk.Host, f sdk.Facts) ([]sdk.Finding, error) {
	r, err := h.Run(ctx, sdk.Command{Argv: []string{"crontab", "-l"}, Limit: sdk.MaxRead})
	why := "crontab is missing"
	switch {
	case errors.Is(err, fs.ErrNotExist):
	case err != nil:
		return nil, err
	default:
		ours := strings.ReplaceAll(path.Join(f.DataDir, "service"), "'", `'\''`) + "/"
		for line := range strings.Lines(string(r.Stdout)) {
			if strings.HasPrefix(line, "@reboot ") && strings.Contains(line, ours) {
				return nil, nil
			}
		}
		if why = "the crontab has no line that starts it"; r.Exit != 0 {
			why = "crontab -l failed: " + oneLine(string(r.Stderr))
		}
	}

	remedy := "set up crontab and a cron daemon for the account, then run fleet install again"
	if strings.ContainsAny(f.DataDir, `%\`) {
		why, remedy = "a crontab cannot contain a path with % or a backslash", "run fleet start MACHINE after each reboot, or install with another service manager"
	}

	return []sdk.Finding{{
		Code: NotAtBoot, Severity: sdk.SeverityWarn,
		Detail: "the agent does not start after a reboot: " + why,
		Remedy: remedy,
	}}, nil
}

// killSettingsCommand is the command that prints whether systemd-logind kills an account's processes at its
// last logout, and to which accounts this applies. It asks systemd-logind itself, because the
// settings can be in many files, and their defaults differ between distributions.
var killSettingsCommand = []string{"busctl", "get-property", "org.freedesktop.login1", "/org/freedesktop/login1", "org.freedesktop.login1.Manager",
	"KillUserProcesses", "KillOnlyUsers", "KillExcludeUsers"}

// checkLogoutKill checks whether systemd-logind kills the agent at a logout. With KillUserProcesses=yes, logind kills
// every process in the login session's cgroup, even if lingering is enabled. The probe shares the agent's cgroup, so
// /proc/self/cgroup shows whether the agent is affected.
func checkLogoutKill(ctx context.Context, h sdk.Host, f sdk.Facts) ([]sdk.Finding, error) {
	if f.Init != "systemd" {
		return nil, nil
	}

	r, err := h.Run(ctx, sdk.Command{Argv: killSettingsCommand})
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	if !killsAtLogout(string(r.Stdout), f.User) {
		return nil, nil
	}

	cgroup, _, err := h.ReadFile(ctx, "/proc/self/cgroup", 0)
	if err != nil || !strings.Contains(string(cgroup), "/session-") {
		return nil, err
	}

	spare := []string{f.User}
	// The remedy replaces logind's list of exempt accounts. If root is exempt now, add it to the new list.
	if !killsAtLogout(string(r.Stdout), "root") {
		spare = append(spare, "root")
	}

	return []sdk.Finding{{
		Code: LoginBoundService, Severity: sdk.SeverityBlock,
		Detail: "systemd-logind kills the agent when the login that started it ends (KillUserProcesses=yes)",
		Remedy: logind.KillExemptionCommand(spare...),
	}}, nil
}

// killsAtLogout reports whether systemd-logind kills the processes of an account at its last logout. `settings` is the
// output of killSettingsCommand. If systemd-logind is not running, that output is empty and the result is false.
func killsAtLogout(settings, user string) bool {
	lines := strings.Split(settings, "\n")
	if len(lines) < 3 || lines[0] != "b true" {
		return false
	}
	only, exclude, name := lines[1], lines[2], `"`+logind.EscapeAccount(user)+`"`
	if exclude == "as 0" {
		exclude = `"root"` // the default, see logind.conf(5)
	}
	isIncluded := only == "as 0" || strings.Contains(only, name)
	return isIncluded && !strings.Contains(exclude, name)
}

func checkDiskAndInodes(ctx context.Context, h sdk.Host, f sdk.Facts) (found []sdk.Finding, err error) {
	st, err := h.Statfs(ctx, f.DataDir)
	if err != nil {
		return nil, fmt.Errorf("cannot determine the free disk space: %w", err)
	}

	where := path.Clean(f.DataDir)
	if st.ReadOnly {
		return []sdk.Finding{{
			Code: DiskFloor, Severity: sdk.SeverityBlock, Detail: "the file system of " + where + " is mounted read-only",
			Remedy: "check the disk for errors, then remount the file system writable" + repairHint + "COMMAND",
		}}, nil
	}

	// Skip a file system that reports a size of 0, because it has no limit. ramfs and many FUSE mounts report that
	// size.
	if s := severityFor(st.BytesFree, floor.DiskBlock, floor.DiskWarn); s != "" && st.BytesTotal+st.BytesFree > 0 {
		found = append(found, sdk.Finding{
			Code: DiskFloor, Severity: s,
			Detail: fmt.Sprintf("%s free on the file system of %s; warnings start below %s, and work stops below %s",
				formatSize(st.BytesFree), where, formatSize(floor.DiskWarn), formatSize(floor.DiskBlock)),
			Remedy: "delete files on the file system of " + where + repairHint + "rm FILE",
		})
	}

	if st.FilesTotal > 0 {
		if s := severityFor(st.FilesFree, inodeBlock, inodeWarn); s != "" {
			found = append(found, sdk.Finding{
				Code: InodeFloor, Severity: s,
				Detail: fmt.Sprintf("%d inodes free on the file system of %s; warnings start below %d, and work stops below %d",
					st.FilesFree, where, inodeWarn, inodeBlock),
				Remedy: "delete files on the file system of " + where + repairHint + "rm FILE",
			})
		}
	}

	return found, nil
}

func checkMemory(ctx context.Context, h sdk.Host, f sdk.Facts) ([]sdk.Finding, error) {
	free, err := availableMemory(ctx, h, f)
	if err != nil {
		return nil, fmt.Errorf("cannot determine the available memory: %w", err)
	}

	s := severityFor(free, floor.MemoryBlock, floor.MemoryWarn)
	if s == "" {
		return nil, nil
	}

	return []sdk.Finding{{
		Code: MemoryFloor, Severity: s,
		Detail: fmt.Sprintf("%s of memory available; warnings start below %s, and work stops below %s",
			formatSize(free), formatSize(floor.MemoryWarn), formatSize(floor.MemoryBlock)),
		Remedy: "stop programs that use a lot of memory, or add memory" + repairHint + "COMMAND",
	}}, nil
}

// availableMemory returns how much memory programs can get without swapping, in bytes.
func availableMemory(ctx context.Context, h sdk.Host, f sdk.Facts) (uint64, error) {
	if f.OS == "darwin" {
		percent, err := sysctlNumber(ctx, h, "kern.memorystatus_level")
		if err != nil {
			return 0, err
		}
		total, err := sysctlNumber(ctx, h, "hw.memsize")
		return total / 100 * percent, err
	}

	b, _, err := h.ReadFile(ctx, "/proc/meminfo", 0)
	if err != nil {
		return 0, err
	}

	for line := range strings.Lines(string(b)) {
		rest, ok := strings.CutPrefix(line, "MemAvailable:")
		if !ok {
			continue
		}
		kib, err := strconv.ParseUint(strings.TrimSuffix(strings.TrimSpace(rest), " kB"), 10, 53)
		return kib * 1024, err
	}

	return 0, errors.New("no MemAvailable in /proc/meminfo")
}

func sysctlNumber(ctx context.Context, h sdk.Host, name string) (uint64, error) {
	r, err := h.Run(ctx, sdk.Command{Argv: []string{"sysctl", "-n", name}})
	if err != nil {
		return 0, err
	}
	if r.Exit != 0 {
		return 0, fmt.Errorf("sysctl %s failed with exit code %d", name, r.Exit)
	}
	return strconv.ParseUint(strings.TrimSpace(string(r.Stdout)), 10, 64)
}

func checkClockSkew(_ context.Context, _ sdk.Host, f sdk.Facts) ([]sdk.Finding, error) {
	if f.ClockOffset == nil {
		return nil, nil // the clocks were not compared yet
	}

	off := *f.ClockOffset
	if off.Abs() < skewWarn {
		return nil, nil
	}

	direction := "ahead of"
	if off < 0 {
		direction = "behind"
	}

	return []sdk.Finding{{
		Code: ClockSkew, Severity: sdk.SeverityWarn,
		Detail: fmt.Sprintf("the machine's clock is %s %s the plane's clock", strings.TrimPrefix(off.Round(time.Second).String(), "-"), direction),
		Remedy: timesync.Remedy(f.OS, f.Init == "systemd") + "; without NTP, set the clock from your workstation: " +
			timesync.SetByOrder(f.OS, f.User == "root"),
	}}, nil
}

func checkCredentialWritable(_ context.Context, _ sdk.Host, f sdk.Facts) ([]sdk.Finding, error) {
	if f.CredentialWriteError == "" {
		return nil, nil
	}
	return []sdk.Finding{{
		Code: CredentialUnwritable, Severity: sdk.SeverityBlock,
		Detail: "the last attempt to store a credential failed: " + oneLine(f.CredentialWriteError),
		Remedy: "make " + path.Clean(f.DataDir) + " writable for " + f.User + ", and make sure that its disk is not full",
	}}, nil
}

func oneLine(s string) string {
	s = strings.Join(strings.Fields(strings.ToValidUTF8(s, "?")), " ")
	if len(s) > 300 {
		s = strings.ToValidUTF8(s[:300], "") + "…"
	}
	return s
}

func severityFor(have, block, warn uint64) sdk.Severity {
	switch {
	case have < block:
		return sdk.SeverityBlock
	case have < warn:
		return sdk.SeverityWarn
	}
	return ""
}

func formatSize(n uint64) string {
	switch {
	case n >= 10<<30:
		return fmt.Sprintf("%d GiB", n>>30)
	case n > 1<<30:
		return fmt.Sprintf("%.1f GiB", float64(n)/(1<<30))
	case n == 1<<30:
		return "1 GiB"
	}
	return fmt.Sprintf("%d MiB", n>>20)
}
