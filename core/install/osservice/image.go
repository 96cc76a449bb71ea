package osservice

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/plugin/localhost"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/plugins/sdk"
)

// ImageVerb is the argument that makes fleet-plugins run PrepareImageMain.
const ImageVerb = "prepare-image"

// PrepareImageMain writes the files that root's agent needs outside its data directory, while a disk image is built. The
// registration at the first boot then finds them unchanged, so /etc can be read-only. It returns an exit code.
//
// It calls the service manager directly, because a chroot has neither /proc nor a place for the sockets of plugins.
func PrepareImageMain(m sdk.ServiceManager, stderr io.Writer) int {
	if err := writeImageServiceFiles(context.Background(), m); err != nil {
		fmt.Fprintln(stderr, err)
		return 1
	}
	return 0
}

func writeImageServiceFiles(ctx context.Context, m sdk.ServiceManager) error {
	facts, err := localhost.GatherFacts()
	if err != nil {
		return err
	}

	dirs, err := agentpath.Resolve(agentpath.Facts{Scope: agentpath.ScopeSystem, Account: "root"})
	if err != nil {
		return err
	}

	rendered, err := m.Render(ctx, facts, AgentSpec(dirs, agentpath.ScopeSystem, "root"))
	if err != nil {
		return err
	}

	for _, f := range rendered.Files {
		if strings.HasPrefix(f.Path, dirs.Data+"/") {
			continue
		}
		if _, err := replaceFileIfChanged(ctx, f); err != nil {
			return err
		}
	}

	return nil
}

// JoinVerb is the argument that makes fleet-plugins run FirstBootServiceMain.
const JoinVerb = "join-service"

// registerTimeout limits a change to a service of a disk image.
const registerTimeout = 3 * time.Minute

// FirstBootServiceMain manages the first-boot service of a disk image through a vendor's plugin, and returns an exit code. The
// arguments are an action (add, start or remove), the plugin's name and directory, and the directory of firstboot.sh.
func FirstBootServiceMain(args []string, version string, stderr io.Writer) int {
	if len(args) != 4 {
		return fault.Usage
	}

	ctx, cancel := context.WithTimeout(context.Background(), registerTimeout)
	defer cancel()

	home := args[3]
	defer os.Remove(PluginSocketDir(home))

	m, err := LaunchFunc(PluginsIn(args[2], home, version, stderr))(ctx, args[1])
	if err == nil {
		defer m.Close()
		err = manageFirstBootService(ctx, m, args[0], home)
	}
	if err != nil {
		fmt.Fprintln(stderr, printable.Line(err.Error()))
		return fault.Failure
	}

	return fault.OK
}

func manageFirstBootService(ctx context.Context, m ManagerPlugin, action, home string) error {
	facts, err := localhost.GatherFacts()
	if err != nil {
		return err
	}

	facts.Phase = sdk.PhaseChange
	facts.Scope = sdk.ScopeSystem
	s := &Service{Manager: m, Host: &localhost.Host{HostFacts: facts}, WriteFile: replaceFileIfChanged}
	found, err := m.Detect(ctx, s.Host)
	if err != nil {
		return err
	}

	const runtime = "/run/fleet-join" // firstboot.sh knows the latch
	s.Spec = sdk.Spec{Name: "fleet-join", Scope: sdk.ScopeSystem, User: "root", Argv: []string{"/bin/sh", home + "/firstboot.sh", "run"},
		DataDir: home, RuntimeDir: runtime, LogFile: runtime + ".log", Latch: runtime + "/latch",
		StartTimeout: startTimeout, StopTimeout: stopTimeout, Details: found.Details}

	rendered, err := s.Render(ctx)
	if err != nil {
		return err
	}

	switch action {
	case "add": // the service manager may not be running, so this calls neither Reload nor Start
		if _, _, err := s.writeFiles(ctx, rendered.Files, false); err != nil {
			return err
		}
		return m.Enable(ctx, s.Host, s.Spec)
	case "start":
		return errors.Join(m.Reload(ctx, s.Host, s.Spec), m.Start(ctx, s.Host, s.Spec))
	}

	if err := checkRemovable(rendered.Files); err != nil {
		return err
	}
	if err := m.Disable(ctx, s.Host, s.Spec); err != nil {
		return err
	}

	for _, f := range rendered.Files {
		if err := durable.Remove(f.Path); err != nil {
			return err
		}
	}

	return m.Reload(ctx, s.Host, s.Spec)
}

// checkRemovable fails on a read-only /etc.
func checkRemovable(files []sdk.File) error {
	for _, f := range files {
		if err := unix.Access(nearestExistingPath(filepath.Dir(f.Path)), unix.W_OK); err != nil {
			return fmt.Errorf("cannot remove %s: %w", f.Path, err)
		}
	}
	return nil
}

// replaceFileIfChanged replaces a file atomically.
func replaceFileIfChanged(_ context.Context, f sdk.File) (changed bool, err error) {
	if f.Owner == "root" && os.Geteuid() != 0 {
		return false, fmt.Errorf("only root can write %s; run this command as root", f.Path)
	}

	if have, err := os.ReadFile(f.Path); err == nil && bytes.Equal(have, f.Content) {
		return false, nil
	} else if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return false, fmt.Errorf("cannot read the service file: %w", err)
	}

	if err := os.MkdirAll(filepath.Dir(f.Path), 0o755); err != nil {
		return false, fmt.Errorf("cannot create the directory for the service file: %w", err)
	}
	if err := durable.WriteFile(f.Path, f.Content, f.Mode); err != nil {
		return false, fmt.Errorf("cannot write the service file: %w", err)
	}

	return true, nil
}

// nearestExistingPath returns the path if it exists, and otherwise its nearest parent that exists.
func nearestExistingPath(path string) string {
	if _, err := os.Lstat(path); err == nil || path == filepath.Dir(path) {
		return path
	}
	return nearestExistingPath(filepath.Dir(path))
}
