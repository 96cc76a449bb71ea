package maintain

import (
	"strings"
	"testing"

	"fleet.example/fleet/core/fault"
)

func TestErrorsCannotControlTerminal(t *testing.T) {
	var out, errOut strings.Builder
	exit := Main([]string{"--\x1b[31m"}, "1.0.0", &out, &errOut)
	if exit != fault.Usage || !strings.Contains(errOut.String(), `\x1b[31m`) || strings.Contains(errOut.String(), "\x1b") {
		t.Errorf("exit code %d, %q", exit, errOut.String())
	}
}
