package osservice

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/plugins/sdk"
)

func TestLatchThatCannotBeExaminedPreventsStart(t *testing.T) { // R29
	file := filepath.Join(t.TempDir(), "latch")
	if is, err := stopLatchExists(file); is || err != nil {
		t.Errorf("without a latch: %t, %v", is, err)
	}

	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if is, err := stopLatchExists(file); !is || err != nil {
		t.Errorf("with a latch: %t, %v", is, err)
	}
	if _, err := stopLatchExists(filepath.Join(file, "latch")); err == nil {
		t.Error("a path that leads through a file counts as no latch")
	}
}

func TestErrorsCannotControlTerminal(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "\x1b[31m")
	if err := errors.Join(os.Mkdir(dir, 0o700), os.WriteFile(filepath.Join(dir, agentpath.ServiceFile), []byte("{"), 0o600)); err != nil {
		t.Fatal(err)
	}
	var out, errOut strings.Builder
	exit := RegisterMain([]string{"--data", dir, "--runtime", dir, "--scope", "user"}, "1.0.0", &out, &errOut)
	if exit != 1 || !strings.Contains(errOut.String(), `\x1b[31m/service.json`) || strings.Contains(errOut.String(), "\x1b") {
		t.Errorf("exit code %d, %q", exit, errOut.String())
	}
}

// The SDK cannot import package agentpath, so it repeats the name of this file.
func TestSDKNamesFileOfSharedHome(t *testing.T) {
	spec := sdk.Spec{Latch: "/data/stopped"}
	if got, want := spec.SharedHomeFile(), "/data/"+agentpath.SharedHomeMarkerFile; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
