package sdk_test

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"fleet.example/fleet/plugins/sdk"
	"fleet.example/fleet/plugins/sdk/sdktest"
)

func TestStartScriptRunsGuardAndPassesArgumentsExactly(t *testing.T) {
	const awkward = `a 'b' "c" $HOME \ * ;`
	dir := filepath.Join(t.TempDir(), awkward)
	spec := sdk.Spec{Name: "x", Scope: sdk.ScopeUser, User: "dana", Argv: []string{"/bin/sh", "-c", `printf %s "$0"`, awkward},
		DataDir: dir, RuntimeDir: dir, LogFile: dir + "/log", Latch: dir + "/latch"}
	script, err := sdk.StartScript(sdk.Facts{}, spec)
	if err := errors.Join(err, os.Mkdir(dir, 0o700), os.WriteFile(spec.GuardFile(), []byte(`echo "$1"; exit 1`), 0o600)); err != nil {
		t.Fatal(err)
	}

	if out, err := exec.Command("/bin/sh", "-c", string(script)).CombinedOutput(); err != nil {
		t.Fatalf("/bin/sh failed: %v, output %s", err, out)
	}
	if log, _ := os.ReadFile(spec.LogFile); string(log) != "starting\n"+awkward {
		t.Errorf("the log contains %q", log)
	}
}

func TestCheckNamesEveryBadField(t *testing.T) {
	spec := sdktest.NewHost().Spec(sdk.ScopeSystem)
	if err := spec.Check(); err != nil {
		t.Fatal(err)
	}

	spec.Name = "../x"
	spec.Latch = "relative"
	spec.Argv = append(spec.Argv, "a\nb")

	err := spec.Check()
	for _, field := range []string{"Spec.Name", "Spec.Latch", "Spec.Argv"} {
		if !errors.Is(err, sdk.ErrInvalid) || !strings.Contains(err.Error(), field) {
			t.Errorf("%s is missing in %v", field, err)
		}
	}
}
