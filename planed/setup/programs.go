package setup

import (
	"bytes"
	"context"
	"embed"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/durable"
)

// Without the package, the programs can be in somebody's home. A service must not run them there: its sandbox hides the
// homes, and their owner could replace the programs. Run therefore copies them to where sudo make install puts them.
const (
	systemBinDir = "/usr/bin"
	localBinDir  = "/usr/local/bin"
	localUnitDir = "/usr/local/lib/systemd/system"
	ownUnitMark  = "# Written by planed setup. To change it, run systemctl edit.\n"
)

//go:embed units
var unitFiles embed.FS

func (u unit) localProgramPath() string { return filepath.Join(localBinDir, string(u)) }
func (u unit) localUnitFile() string    { return filepath.Join(localUnitDir, string(u)+".service") }

// isMissingOrFromSetup reports whether the unit is missing, or an earlier Run has written it.
func (u unit) isMissingOrFromSetup(ctx context.Context, loadState string) bool {
	if u == nginxUnit {
		return false
	}
	if loadState == "not-found" {
		return true
	}
	text, _ := readFileOrEmpty(u.localUnitFile())
	return strings.HasPrefix(text, ownUnitMark) && u.property(ctx, "FragmentPath") == u.localUnitFile()
}

// sourceProgramPath returns the path of the unit's program in the installation that runs now.
func (u unit) sourceProgramPath() (string, error) {
	self, err := os.Executable()
	if err != nil || u == planeUnit {
		return self, err
	}
	path := filepath.Join(filepath.Dir(self), string(u))
	if !exists(path) {
		return "", fault.New(fault.NotFound, wire.CodeNotFound, "cannot create the service %s: there is no %s", u, path).
			WithHint("put %s next to planed, or install the package fleet-plane", u)
	}
	return path, nil
}

// installPrograms installs or upgrades the services that no package has brought.
func (inst *installer) installPrograms(ctx context.Context) error {
	for _, u := range []unit{planeUnit, depotUnit} {
		source := inst.sourceProgramByUnit[u]
		if source == "" {
			continue
		}

		copied, err := u.copyProgram(ctx, source)
		if err == nil {
			err = u.writeUnit(ctx)
		}
		if err != nil {
			return fmt.Errorf("cannot install the service %s: %w", u, err)
		}
		if copied && !isRootOwnedInUsrBin(source) {
			inst.ReportStep("program", "copied %s to %s; to upgrade it, install the package or run the new version's setup", source, localBinDir)
		}
	}

	return nil
}

// copyProgram stops the unit before it replaces the program, so that a unit which runs has this version, also after an
// interruption. It stops nothing if the disk has no room for the copy.
func (u unit) copyProgram(ctx context.Context, source string) (copied bool, err error) {
	program, err := os.ReadFile(source)
	if err != nil {
		return false, err
	}

	old, _ := os.ReadFile(u.localProgramPath())
	needsLink := isRootOwnedInUsrBin(source) && !isSameFile(u.localProgramPath(), source)
	if bytes.Equal(old, program) && !needsLink {
		return false, u.stopIfProgramReplaced(ctx)
	}

	next := u.localProgramPath() + ".new"
	defer os.Remove(next)

	if isRootOwnedInUsrBin(source) { // a copy would hide the next version there
		err = replaceSymlink(next, source)
	} else {
		err = writePublicFile(next, program, 0o755)
	}
	if err != nil {
		return false, err
	}

	if exists(u.localUnitFile()) {
		if err := u.systemctl(ctx, "stop"); err != nil {
			return false, err
		}
	}

	if err := os.Rename(next, u.localProgramPath()); err != nil {
		return false, err
	}

	restoreSELinuxLabel(u.localProgramPath())
	return true, durable.SyncDir(localBinDir)
}

// stopIfProgramReplaced stops a unit whose program has been upgraded behind its link.
func (u unit) stopIfProgramReplaced(ctx context.Context) error {
	running := filepath.Join("/proc", u.property(ctx, "MainPID"), "exe")
	target, _ := os.Readlink(u.localProgramPath()) // a copy has none
	if target == "" || !exists(running) || isSameFile(running, u.localProgramPath()) {
		return nil
	}
	return u.systemctl(ctx, "stop")
}

func isSameFile(a, b string) bool {
	infoA, errA := os.Stat(a)
	infoB, errB := os.Stat(b)
	return errA == nil && errB == nil && os.SameFile(infoA, infoB)
}

func isRootOwnedInUsrBin(path string) bool {
	return filepath.Dir(path) == systemBinDir && isControlledOnlyByRoot(path)
}

func replaceSymlink(path, target string) error {
	if err := makeDir(filepath.Dir(path)); err != nil {
		return err
	}
	if err := durable.Remove(path); err != nil {
		return err
	}
	return os.Symlink(target, path)
}

func (u unit) writeUnit(ctx context.Context) error {
	packaged, err := unitFiles.ReadFile("units/" + string(u) + ".service")
	if err != nil {
		return err
	}

	text := ownUnitMark + strings.Replace(string(packaged), "ExecStart=/usr/bin", "ExecStart="+localBinDir, 1)
	if exists(u.localUnitFile()) {
		return u.stopAndWriteIfChanged(ctx, u.localUnitFile(), text)
	}

	if err := writeOrRemoveFile(u.localUnitFile(), text); err != nil {
		return err
	}

	return reloadUnits(ctx)
}
