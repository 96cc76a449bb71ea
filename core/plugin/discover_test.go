package plugin_test

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/plugin"
	"fleet.example/fleet/core/plugin/lock"
	"fleet.example/fleet/plugins/sdk"
	"fleet.example/fleet/plugins/sdk/sdktest"
)

func stateOf(t *testing.T, c *plugin.Catalog, path string) plugin.PathDoc {
	t.Helper()
	doc, err := c.List()
	if err != nil {
		t.Fatal(err)
	}

	for _, p := range doc.SearchedPaths {
		if p.Path == path {
			return p
		}
	}

	t.Fatalf("%s was not tried: %+v", path, doc.SearchedPaths)
	return plugin.PathDoc{}
}

func TestFilesWithOtherNamesAreIgnored(t *testing.T) { // R40
	c, d := home(t)
	withOwn(t, d)
	mark := filepath.Join(d, "ran")
	script := []byte("#!/bin/sh\ntouch " + mark + "\n")
	for _, n := range []string{"fleet-probe-host.sha256", "fleet-probe-", "fleet-widget-x", "README", "fleet-probe-HOST", "fleet-probe-a b"} {
		p := filepath.Join(d, "mine", n)
		if err := os.WriteFile(p, script, 0o755); err != nil {
			t.Fatal(err)
		}
		if s := stateOf(t, c, p); s.State != plugin.StateIgnored || s.Why == "" {
			t.Errorf("%s: stateOf(c, p): got %+v, want State = plugin.StateIgnored and non-empty Why", n, s)
		}
	}

	if _, err := c.FindRunnable(sdk.KindProbe, "host"); err != nil {
		t.Error(err)
	}
	if _, err := os.Stat(mark); err == nil {
		t.Error("a file was executed")
	}
}

func TestPluginThatOthersCanChangeIsRefused(t *testing.T) { // R40
	for name, spoil := range map[string]func(d, path string) error{
		"file writable by group":  func(_, p string) error { return errors.Join(os.Chown(p, -1, 12345), os.Chmod(p, 0o775)) },
		"file writable by others": func(_, p string) error { return os.Chmod(p, 0o757) },
		"directory writable by group": func(d, _ string) error {
			mine := filepath.Join(d, "mine")
			return errors.Join(os.Chown(mine, -1, 12345), os.Chmod(mine, 0o770))
		},
		"file of somebody else":      func(_, p string) error { return os.Chown(p, 12345, -1) },
		"directory of somebody else": func(d, _ string) error { return os.Chown(filepath.Join(d, "mine"), 12345, -1) },
		"not executable":             func(_, p string) error { return os.Chmod(p, 0o644) },
		"a directory": func(_, p string) error {
			return errors.Join(os.Remove(p), os.Mkdir(p, 0o755))
		},
		"link into a directory of others": func(d, p string) error {
			open := filepath.Join(d, "open")
			return errors.Join(os.Mkdir(open, 0o700), os.Chmod(open, 0o777), os.Rename(p, filepath.Join(open, "x")), os.Symlink(filepath.Join(open, "x"), p))
		},
		"dangling link": func(_, p string) error { return errors.Join(os.Remove(p), os.Symlink("nowhere", p)) },
	} {
		t.Run(name, func(t *testing.T) {
			c, d := home(t)
			path := withBad(t, c, "fine")
			if err := spoil(d, path); err != nil {
				t.Skip(err) // only root can create this case
			}
			if s := stateOf(t, c, path); s.State != plugin.StateRefused || s.Why == "" {
				t.Errorf("stateOf(c, path): got %+v, want State = plugin.StateRefused and non-empty Why", s)
			}
			_, err := c.LaunchProbe(timeoutContext(t, 30*time.Second), "bad-fine")
			clear(t, err, plugin.CodeNotTaken, path, "is not allowed to run")
		})
	}
}

func TestPluginBelowWritableDirectoryIsRefused(t *testing.T) { // R40
	c, d := home(t)
	deep := filepath.Join(d, "open", "mine")
	if err := errors.Join(os.MkdirAll(deep, 0o700), os.Chmod(filepath.Dir(deep), 0o777)); err != nil {
		t.Fatal(err)
	}

	c.InstallDir, c.SearchDirs[0].Path = deep, deep
	path := withBad(t, c, "fine")
	_, err := c.LaunchProbe(timeoutContext(t, 30*time.Second), "bad-fine")
	clear(t, err, plugin.CodeNotTaken, path, "other accounts can write to "+filepath.Dir(deep))

	// In a directory with the sticky bit, such as /tmp, others can add files but
	// not replace ours.
	if err := os.Chmod(filepath.Dir(deep), 0o777|os.ModeSticky); err != nil {
		t.Fatal(err)
	}

	p, err := c.LaunchProbe(timeoutContext(t, 30*time.Second), "bad-fine")
	if err != nil {
		t.Fatal(err)
	}
	p.Close()
}

func TestUnlockedPluginDoesNotRun(t *testing.T) { // R40
	c, d := home(t)
	path := withBad(t, c, "fine")
	if err := os.Remove(c.VendorLockFile); err != nil {
		t.Fatal(err)
	}

	_, err := c.LaunchProbe(timeoutContext(t, 30*time.Second), "bad-fine")
	var e *fault.Error
	if !errors.As(err, &e) || e.Code != plugin.CodeNotTaken || !strings.Contains(e.Hint, "fleet plugin install "+path) {
		t.Fatalf("unlocked plugin: got %v, want a refusal with a hint to install it", err)
	}

	// A lock file in the person's plugin directory is ignored, because the build did not
	// write it.
	if err := lock.Write(filepath.Join(d, "mine", lock.FileName), lock.Lock{Plugins: []lock.Entry{{
		FileName: filepath.Base(path), SHA256: strings.Repeat("a", 64), Description: sdk.Description{
			Schema: sdk.SchemaDescription, Kind: sdk.KindProbe, Name: "bad-fine", Version: "1", Protocols: []string{"fleet.probe.v1"},
		},
	}}}); err != nil {
		t.Fatal(err)
	}

	if _, err := c.LaunchProbe(timeoutContext(t, 30*time.Second), "bad-fine"); !errors.As(err, &e) || e.Code != plugin.CodeNotTaken {
		t.Fatalf("LaunchProbe: got %v, want a refusal as not installed", err)
	}
}

func TestUnsupportedProtocolErrorSaysWhatToUpgrade(t *testing.T) { // R41
	for _, v := range []struct{ speaks, code, hint string }{
		{"fleet.probe.v2", plugin.CodeTooNew, "upgrade fleet"},
	} {
		c, _ := home(t)
		path := withBad(t, c, "fine")
		l, err := lock.Read(c.VendorLockFile)
		if err != nil {
			t.Fatal(err)
		}

		l.Plugins[0].Description.Protocols = []string{v.speaks}
		if err := lock.Write(c.VendorLockFile, l); err != nil {
			t.Fatal(err)
		}

		_, err = c.LaunchProbe(timeoutContext(t, 30*time.Second), "bad-fine")
		clear(t, err, v.code, path, v.speaks)
		var e *fault.Error
		if errors.As(err, &e); !strings.Contains(e.Hint, v.hint) {
			t.Errorf("hint %q", e.Hint)
		}
	}
}

func TestPluginsOfUnsafeOrTruncatedLockAreRefused(t *testing.T) { // R40
	for name, spoil := range map[string]func(c *plugin.Catalog) error{
		"writable": func(c *plugin.Catalog) error { return os.Chmod(c.VendorLockFile, 0o666) },
		"truncated": func(c *plugin.Catalog) error {
			return os.Truncate(c.VendorLockFile, 100)
		},
	} {
		c, _ := home(t)
		withBad(t, c, "fine")
		if err := spoil(c); err != nil {
			t.Fatal(err)
		}
		_, err := c.LaunchProbe(timeoutContext(t, 30*time.Second), "bad-fine")
		e, ok := errors.AsType[*fault.Error](err)
		if !ok || e.Code != plugin.CodeNotTaken || !strings.Contains(e.Msg, lock.FileName) {
			t.Errorf("%s: bad lock file: got %v, want a refusal that names it", name, err)
		}
	}
}

func TestOwnPluginsOfWritableLockAreRefused(t *testing.T) { // R40
	c, d := home(t)
	withOwn(t, d)
	if err := os.Chmod(filepath.Join(d, "own", lock.FileName), 0o666); err != nil {
		t.Fatal(err)
	}
	if _, err := c.FindRunnable(sdk.KindProbe, "host"); err == nil || !strings.Contains(err.Error(), "other accounts can write") {
		t.Errorf(`Find(sdk.KindProbe, "host"): got %v, want an error containing "other accounts can write"`, err)
	}
}

func TestInstallLocksPluginAndRemoveUnlocksIt(t *testing.T) { // R40
	c, d := home(t)
	withOwn(t, d)
	src := filepath.Join(built(t), "fleet-probe-acme")
	p, err := install(timeoutContext(t, 30*time.Second), c, src)
	if err != nil {
		t.Fatal(err)
	}

	st, err := os.Stat(p.Path)
	if err != nil || st.Mode().Perm() != 0o755 || p.Version != "1.0.0" || p.FirstParty {
		t.Errorf("installed plugin: got %+v, error %v; want third-party version 1.0.0 with mode 0755", p, err)
	}

	run, err := c.LaunchProbe(timeoutContext(t, 30*time.Second), "acme")
	if err != nil {
		t.Fatal(err)
	}

	unlicensed := sdktest.NewHost()
	unlicensed.Files["/etc/acme"] = ""
	if found, err := run.Probe(timeoutContext(t, 30*time.Second), unlicensed); err != nil || len(found) != 1 {
		t.Errorf("Probe: got found %v, error %v; want 1 entry in found and no error", found, err)
	}

	run.Close()
	if _, err := install(timeoutContext(t, 30*time.Second), c, src); err != nil {
		t.Errorf("installing again: %v", err)
	}

	if err := c.Uninstall("probe-acme"); err != nil {
		t.Error(err)
	}
	if _, err := c.LaunchProbe(timeoutContext(t, 30*time.Second), "acme"); err == nil {
		t.Error("a removed plugin still runs")
	}

	var e *fault.Error
	if err := c.Uninstall("probe-acme"); !errors.As(err, &e) || e.ExitStatus != fault.NotFound {
		t.Errorf("removing again: %v", err)
	}

	if entries, _ := os.ReadDir(c.InstallDir); len(entries) != 0 {
		t.Errorf("left behind: %v", entries)
	}
	nothingLeft(t, d)
}

func TestReplacedPluginIsListedAsRefused(t *testing.T) { // R40
	c, _ := home(t)
	p, err := install(timeoutContext(t, 30*time.Second), c, filepath.Join(built(t), "fleet-probe-acme"))
	if err != nil {
		t.Fatal(err)
	}
	if got := stateOf(t, c, p.Path); got.State != plugin.StateTaken {
		t.Errorf("before the change: got %+v", got)
	}

	if err := os.WriteFile(p.Path, []byte("#!/bin/sh\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	if got := stateOf(t, c, p.Path); got.State != plugin.StateRefused || !strings.HasSuffix(got.Why, "fleet plugin install "+p.Path) {
		t.Errorf("after the change: got %+v", got)
	}
}

func TestInstallRefusesOtherFilesAndFirstPartyNames(t *testing.T) { // R40, R41
	c, d := home(t)
	withOwn(t, d)
	b, err := os.ReadFile(filepath.Join(built(t), "bad"))
	if err != nil {
		t.Fatal(err)
	}

	put := func(name string, content []byte) string {
		p := filepath.Join(d, name)
		if err := os.WriteFile(p, content, 0o755); err != nil {
			t.Fatal(err)
		}
		return p
	}

	for path, code := range map[string]string{
		put("fleet-probe-host", b):                                                  plugin.CodeNotTaken,
		put("fleet-probe-bad-describe-hang", b):                                     plugin.CodeSlow,
		put("fleet-probe-bad-describe-crash", b):                                    plugin.CodeCrashed,
		put("fleet-probe-bad-describe-garbage", b):                                  plugin.CodeSlow,
		put("fleet-probe-bad-describe-flood", b):                                    plugin.CodeGarbled,
		put("fleet-probe-script", []byte("#!/bin/sh\necho '{\"schema\":\"x\"}'\n")): plugin.CodeGarbled,
		put("fleet-probe-text", []byte("hello\n")):                                  plugin.CodeNotStarted,
		put("not-a-plugin", b):                                                      fault.CodeUsage,
	} {
		c.Timeouts.Describe = 30 * time.Second
		if code == plugin.CodeSlow {
			c.Timeouts.Describe = time.Second
		}
		_, err := install(timeoutContext(t, time.Minute), c, path)
		e, ok := errors.AsType[*fault.Error](err)
		if !ok || e.Code != code {
			t.Errorf("%s: want %s, got %v", path, code, err)
		}
	}

	if entries, _ := os.ReadDir(c.InstallDir); len(entries) != 0 {
		t.Errorf("left behind: %v", entries)
	}
	nothingLeft(t, d)
}

func TestFirstPartyPluginsPassConformanceChecks(t *testing.T) {
	c, d := home(t)
	withOwn(t, d)
	paths := []string{filepath.Join(built(t), "fleet-probe-acme")}
	for _, n := range []string{"fleet-probe-host", "fleet-service-systemd", "fleet-service-launchd",
		"fleet-service-openrc", "fleet-service-plain", "fleet-transport-direct"} {
		paths = append(paths, filepath.Join(d, "own", n))
	}

	for _, p := range paths {
		t.Run(filepath.Base(p), func(t *testing.T) {
			doc, err := c.RunConformanceTests(timeoutContext(t, 2*time.Minute), p, plugin.TestHost{Host: here(t)})
			if err != nil {
				t.Fatal(err)
			}

			for _, k := range doc.Checks {
				if k.Status == "failed" {
					t.Errorf(`%s: Detail = %s, want Status other than "failed"`, k.Name, k.Detail)
				}
			}

			if len(doc.Checks) < 7 || !doc.OK {
				t.Errorf("conformance: got %+v, want at least 7 checks, all passing", doc)
			}
		})
	}

	nothingLeft(t, d)
}

func TestBadPluginsFailConformanceChecks(t *testing.T) {
	c, d := home(t)
	c.Timeouts.Start, c.Timeouts.Call = 2*time.Second, time.Second
	for _, way := range []string{"crash", "call-crash", "call-unlisted", "call-undescribed"} {
		doc, err := c.RunConformanceTests(timeoutContext(t, time.Minute), withBad(t, c, way), plugin.TestHost{Host: here(t)})
		if err != nil || doc.OK {
			t.Errorf("%s: RunConformanceTests: got doc %+v, error %v; want doc.OK = false and no error", way, doc, err)
		}
	}
	nothingLeft(t, d)
}

func TestMissingPluginHintFitsInstallation(t *testing.T) {
	c, dir := home(t)
	_, err := c.FindRunnable(sdk.KindService, "absent")
	if hint := fault.Of(err).Hint; !strings.Contains(hint, "make install") {
		t.Errorf("without fleet's own plugins, the hint is %q; want make install", hint)
	}
	withOwn(t, dir)
	_, err = catalogIn(dir).FindRunnable(sdk.KindService, "absent")
	if hint := fault.Of(err).Hint; !strings.Contains(hint, "fleet plugin ls") {
		t.Errorf("with fleet's own plugins, the hint is %q; want fleet plugin ls", hint)
	}
}
