package plugin_test

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/programs"
	"fleet.example/fleet/core/plugin"
	"fleet.example/fleet/core/plugin/localhost"
	"fleet.example/fleet/core/plugin/lock"
	"fleet.example/fleet/plugins/sdk"
)

var programDir string

var buildPrograms = sync.OnceValue(func() error {
	return programs.Build(programDir, nil, "fleet-plugins", "contrib/vendorplugin/fleet-probe-acme", "contrib/vendorplugin/bad")
})

// built returns a directory with fleet's own plugins, the example plugin for vendors, and a plugin that misbehaves.
func built(t testing.TB) string {
	t.Helper()
	if err := buildPrograms(); err != nil {
		t.Fatal(err)
	}
	return programDir
}

// If envVictim is set, the test binary starts plugins and waits until the test kills it.
const envVictim = "FLEET_TEST_VICTIM"

func TestMain(m *testing.M) {
	if os.Getenv(envVictim) != "" {
		victim()
		return
	}

	os.Exit(func() int {
		var err error
		if programDir, err = os.MkdirTemp("/tmp", "fpb"); err != nil {
			fmt.Fprintln(os.Stderr, err)
			return 1
		}
		defer os.RemoveAll(programDir)
		return m.Run()
	}())
}

// place returns a new directory that no other account can change. Its path is short, because
// the plugins create sockets below it.
func place(t testing.TB) string {
	t.Helper()
	d, err := os.MkdirTemp("/tmp", "fpt")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(d) })
	return d
}

// home returns a catalog and its directory. The directory contains own/ for fleet's own
// plugins, mine/ for the person's plugins, and run/ for sockets.
func home(t testing.TB) (*plugin.Catalog, string) {
	t.Helper()
	d := place(t)
	for _, n := range []string{"own", "mine", "state"} {
		if err := os.Mkdir(filepath.Join(d, n), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	return catalogIn(d), d
}

func catalogIn(d string) *plugin.Catalog {
	return &plugin.Catalog{
		SearchDirs: []plugin.SearchDir{
			{Path: filepath.Join(d, "mine"), OriginLabel: "test"},
			{Path: filepath.Join(d, "own"), OriginLabel: "test", IsBundled: true},
		},
		VendorLockFile: filepath.Join(d, "state", lock.FileName),
		InstallDir:     filepath.Join(d, "mine"),
		SocketBaseDir:  filepath.Join(d, "run"),
		FleetVersion:   "9.9.9",
		Timeouts:       plugin.Timeouts{Start: 30 * time.Second, Describe: 30 * time.Second},
	}
}

// withOwn installs fleet's own plugins below d, the directory that home() returned.
func withOwn(t testing.TB, d string) {
	t.Helper()
	own := filepath.Join(d, "own")
	if err := os.Link(filepath.Join(built(t), "fleet-plugins"), filepath.Join(own, "fleet-plugins")); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command(filepath.Join(own, "fleet-plugins"), "lock", own).CombinedOutput(); err != nil {
		t.Fatalf("the command failed: %s, output %s", err, out)
	}
}

// withBad installs the misbehaving plugin without running it, and returns its path. The last
// argument selects how the plugin misbehaves.
func withBad(t testing.TB, c *plugin.Catalog, way string) string {
	t.Helper()
	file := "fleet-probe-bad-" + way
	path := filepath.Join(c.InstallDir, file)

	b, err := os.ReadFile(filepath.Join(built(t), "bad"))
	if err != nil {
		t.Fatal(err)
	}

	if err := os.WriteFile(path, b, 0o755); err != nil {
		t.Fatal(err)
	}

	sum := sha(b)
	if err := lock.Write(c.VendorLockFile, lock.Lock{Plugins: []lock.Entry{{FileName: file, SHA256: sum, Description: sdk.Description{
		Schema: sdk.SchemaDescription, Kind: sdk.KindProbe, Name: "bad-" + way, Version: "6.6.6", Protocols: []string{"fleet.probe.v1"},
	}}}}); err != nil {
		t.Fatal(err)
	}

	return path
}

func here(t testing.TB) *localhost.Host {
	t.Helper()
	f, err := localhost.GatherFacts()
	if err != nil {
		t.Fatal(err)
	}
	f.DataDir = "/tmp"
	return &localhost.Host{HostFacts: f}
}

// processesOf returns the process IDs of the running plugins and of their child processes, for the catalog whose
// directory is `home`. It finds them by the variable sdk.EnvRunDir in their environment.
func processesOf(t testing.TB, home string) (pids []int) {
	t.Helper()
	dirs, err := os.ReadDir("/proc")
	if err != nil {
		t.Skip("this system has no /proc")
	}

	for _, d := range dirs {
		pid, err := strconv.Atoi(d.Name())
		if err != nil {
			continue
		}
		env, err := os.ReadFile(filepath.Join("/proc", d.Name(), "environ"))
		if err == nil && strings.Contains(string(env), sdk.EnvRunDir+"="+home+"/") {
			pids = append(pids, pid)
		}
	}

	return pids
}

// launches returns the names of the socket directories of the plugins in home.
func launches(t testing.TB, home string) (names []string) {
	t.Helper()
	entries, err := os.ReadDir(filepath.Join(home, "run"))
	if err != nil && !os.IsNotExist(err) {
		t.Fatalf("os.ReadDir: got %v, want no error or a missing directory", err)
	}
	for _, e := range entries {
		names = append(names, e.Name())
	}
	return names
}

// nothingLeft waits until no process and no socket directory of the plugins in home is left.
// It fails the test after 30 seconds.
func nothingLeft(t testing.TB, home string) {
	t.Helper()
	for end := time.Now().Add(30 * time.Second); ; {
		pids, dirs := processesOf(t, home), launches(t, home)
		if len(pids) == 0 && len(dirs) == 0 {
			return
		}

		if time.Now().After(end) {
			for _, p := range pids {
				cmd, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", p))
				t.Logf("process %d: %q", p, cmd)
			}
			t.Fatalf("left behind: processes %v, directories %v", pids, dirs)
		}
		time.Sleep(10 * time.Millisecond)
	}
}

func timeoutContext(t testing.TB, d time.Duration) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), d)
	t.Cleanup(cancel)
	return ctx
}
