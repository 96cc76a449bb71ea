// Package firstparty contains all of fleet's own plugins in one program, fleet-plugins. Each
// plugin is a symbolic link to this program. One program is much smaller than one per plugin,
// because all plugins need the gRPC code. Like a vendor's plugin, each plugin uses only the
// SDK. The exception is proxyjump, which uses core/ssh/sshlogin to log in.
//
// The build runs the program as fleet-plugins to list the plugins, create the links and write plugins.lock.
// agentd runs it to register, update and uninstall the agent.
package firstparty

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"fleet.example/fleet/plugins/catalog/lock"
	"fleet.example/fleet/plugins/maintain"
	"fleet.example/fleet/plugins/probe/host"
	"fleet.example/fleet/plugins/probehost"
	"fleet.example/fleet/plugins/register"
	"fleet.example/fleet/plugins/sdk"
	"fleet.example/fleet/plugins/service/launchd"
	"fleet.example/fleet/plugins/service/plain"
	"fleet.example/fleet/plugins/service/systemd"
)

// binaryName is the file name of the program.
const binaryName = "fleet-plugins"

// probesName is the name of the program that runs probes on a machine. It is another link to fleet-plugins,
// because a second program with gRPC would make the artifact 50% larger.
const probesName = "agentd-probes"

// Plugins returns all of fleet's own plugins.
func Plugins(version string) []sdk.Plugin {
	return append(transports(version),
		sdk.Service(systemd.Describe(version), systemd.Manager{}),
		sdk.Service(launchd.Describe(version), launchd.Manager{}),
		sdk.Service(plain.Describe(version), plain.Manager{}),
		sdk.ProbePlugin(host.Describe(version), host.Probe{}),
	)
}

// Main runs the program. argv[0] selects the plugin.
func Main(args []string, version string, stdout, stderr io.Writer) int {
	if len(args) == 0 {
		return 2
	}
	name := filepath.Base(args[0])
	if name == probesName {
		return probehost.Main(args, version, stdout, stderr)
	}
	if name == binaryName && len(args) > 1 && args[1] == register.Verb {
		return register.Main(args[2:], version, stdout, stderr)
	}
	if name == binaryName && len(args) > 1 && args[1] == maintain.Verb {
		return maintain.Main(args[2:], version, stdout, stderr)
	}
	plugins := Plugins(version)
	for _, p := range plugins {
		if p.Description.FileName() == name {
			return p.Main(args)
		}
	}
	err := errors.New("usage: fleet-plugins ls | lock DIR | register … | maintain … | --version")
	switch {
	case len(args) == 2 && args[1] == "ls":
		err = list(stdout, plugins)
	case len(args) == 2 && args[1] == "--version":
		_, err = fmt.Fprintf(stdout, "%s %s\n", binaryName, version)
	case len(args) == 3 && args[1] == "lock":
		err = Lock(args[2], version, nil)
	}
	if err != nil {
		fmt.Fprintf(stderr, "fleet-plugins: %s\n", err)
		return 1
	}
	return 0
}

// list prints one description per line.
func list(w io.Writer, plugins []sdk.Plugin) error {
	e := json.NewEncoder(w)
	for _, p := range plugins {
		if err := e.Encode(p.Description); err != nil {
			return err
		}
	}
	return nil
}

// Lock creates a link to dir/fleet-plugins for each plugin, and writes dir/plugins.lock. If `want` is not nil,
// Lock includes only the plugins that want() accepts. Lock does not run dir/fleet-plugins, which may have been
// built for another system. The plugin descriptions come from the running program instead.
func Lock(dir, version string, want func(sdk.Description) bool) error {
	sum, err := hashFile(filepath.Join(dir, binaryName))
	if err != nil {
		return fmt.Errorf("cannot hash the plugins: %w", err)
	}
	var l lock.Lock
	for _, p := range Plugins(version) {
		if want != nil && !want(p.Description) {
			continue
		}
		name := p.Description.FileName()
		if err := link(dir, name); err != nil {
			return fmt.Errorf("cannot link %s: %w", name, err)
		}
		l = l.With(lock.Entry{File: name, SHA256: sum, Description: p.Description})
	}
	return lock.Write(filepath.Join(dir, lock.FileName), l)
}

func link(dir, name string) error {
	path := filepath.Join(dir, name)
	if to, err := os.Readlink(path); err == nil && to == binaryName {
		return nil
	}
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return os.Symlink(binaryName, path)
}

func hashFile(path string) (string, error) {
	f, err := os.Open(path)
	if err != nil {
		return "", err
	}
	defer f.Close()
	h := sha256.New()
	if _, err := io.Copy(h, f); err != nil {
		return "", err
	}
	return hex.EncodeToString(h.Sum(nil)), nil
}
