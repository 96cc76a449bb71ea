package plugin_test

import (
	"bytes"
	"context"
	"os"
	"path/filepath"
	"runtime"
	"testing"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/plugin"
)

const armHeader = "\x7fELF\x01\x01\x01\x00\x00\x00\x00\x00\x00\x00\x00\x00\x02\x00\x28\x00"

func writeBuild(t testing.TB, content string) string {
	path := filepath.Join(t.TempDir(), "fleet-probe-acme")
	if err := os.WriteFile(path, []byte(content), 0o644); err != nil {
		t.Fatal(err)
	}
	return path
}

// install installs the one plugin in the files.
func install(ctx context.Context, c *plugin.Catalog, paths ...string) (plugin.PluginDoc, error) {
	plugins, _, err := plugin.ReadSources(paths)
	if err != nil {
		return plugin.PluginDoc{}, err
	}
	doc, _, err := c.Install(ctx, plugins[0])
	return doc, err
}

func TestBuildsForOtherPlatforms(t *testing.T) { // R3
	c, _ := home(t)
	own := filepath.Join(built(t), "fleet-probe-acme")
	arm := writeBuild(t, armHeader)
	if _, err := install(t.Context(), c, arm, own); err != nil {
		t.Fatal(err)
	}

	for _, bad := range []string{own, writeBuild(t, "not a program")} {
		if _, err := install(t.Context(), c, own, bad); err == nil || fault.Of(err).ExitStatus != fault.Usage {
			t.Errorf("%s: Install: got %v, want an error with exit fault.Usage", bad, err)
		}
	}

	builds, _, err := c.VendorBuildsFor("linux", "arm")
	if err != nil || len(builds) != 1 {
		t.Fatalf(`VendorBuildsFor("linux", "arm"): got builds %v, error %v; want 1 entry in builds and no error`, builds, err)
	}

	if program, err := c.ReadVerifiedBuild(builds[0]); string(program) != armHeader {
		t.Errorf("got %.30q, %v", program, err)
	}

	os.WriteFile(builds[0].Path, []byte("altered"), 0o644)
	if _, err := c.ReadVerifiedBuild(builds[0]); fault.CodeOf(err) != plugin.CodeAltered {
		t.Errorf("an altered build: %v", err)
	}

	if builds, leftOut, _ := c.VendorBuildsFor("darwin", "arm64"); len(builds)+len(leftOut) > 0 {
		t.Errorf("a platform that is not a target: %v, %v", builds, leftOut)
	}

	install(t.Context(), c, own)
	if builds, leftOut, _ := c.VendorBuildsFor("linux", "arm"); len(builds) > 0 || len(leftOut) != 1 {
		t.Errorf("the build of a former version: %v, %v", builds, leftOut)
	}
	install(t.Context(), c, own, arm)
	err = c.Uninstall("acme")
	if left, _ := os.ReadDir(c.InstallDir); err != nil || len(left) > 0 {
		t.Errorf("after the removal: %v, %v", left, err)
	}
}

func FuzzTwoBuildsForOnePlatformAreRefused(f *testing.F) {
	f.Add(armHeader[:19])
	f.Add("\xcf\xfa\xed\xfe\x07\x00\x00\x01" + armHeader)
	f.Fuzz(func(t *testing.T, header string) {
		c, _ := home(t)
		build := writeBuild(t, header)
		if _, err := install(t.Context(), c, build, build); err == nil || fault.Of(err).ExitStatus != fault.Usage {
			t.Errorf("got %v", err)
		}
	})
}

func TestOldCopyThatHidesNewerPluginIsReported(t *testing.T) {
	for _, c := range []struct {
		packaged string
		warns    bool
	}{{"1.1.0", true}, {"1.0.0", false}, {"0.9.0", false}} {
		catalog, _ := home(t)
		system := plugin.SystemWideCatalog("/", t.TempDir())
		packager, _ := home(t) // only root can install through the system's catalog
		packager.InstallDir = system.InstallDir
		for _, into := range []*plugin.Catalog{catalog, packager} {
			if _, err := install(t.Context(), into, filepath.Join(built(t), "fleet-probe-acme")); err != nil {
				t.Fatal(err)
			}
		}

		locked, _ := os.ReadFile(packager.VendorLockFile)
		os.WriteFile(system.VendorLockFile, bytes.ReplaceAll(locked, []byte("1.0.0"), []byte(c.packaged)), 0o644)
		catalog.SearchDirs = append(catalog.SearchDirs, system.SearchDirs[1])

		builds, warnings, err := catalog.VendorBuildsFor(runtime.GOOS, runtime.GOARCH)
		if runtime.GOOS == "linux" && (err != nil || len(builds) != 1 || (len(warnings) == 1) != c.warns) {
			t.Errorf("%s: VendorBuildsFor: got builds %v, warnings %q, error %v; want one build, with a warning only if it hides a newer one",
				c.packaged, builds, warnings, err)
		}
	}
}
