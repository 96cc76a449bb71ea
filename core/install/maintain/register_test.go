package maintain

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"fleet.example/fleet/core/system/agentpath"
)

func TestErrorsCannotControlTerminal(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "\x1b[31m")
	if err := errors.Join(os.Mkdir(dir, 0o700), os.WriteFile(filepath.Join(dir, agentpath.ServiceFile), []byte("{"), 0o600)); err != nil {
		t.Fatal(err)
	}
	var out, errOut strings.Builder
	exit := Main([]string{"--data", dir, "--runtime", dir, "--scope", "user", RegisterVerb}, "1.0.0", &out, &errOut)
	if exit != 1 || !strings.Contains(errOut.String(), `\x1b[31m/service.json`) || strings.Contains(errOut.String(), "\x1b") {
		t.Errorf("exit code %d, %q", exit, errOut.String())
	}
}
