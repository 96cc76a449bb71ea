package inprocess

import (
	"crypto/sha256"
	"fmt"
	"runtime"
	"strings"
	"testing"
	"unicode"

	"fleet.example/fleet/core/cli/clitest"
)

// GoldenWithPlane runs each command line against a new Plane, and compares what it prints with testdata/NAME.golden.
// The keys of `lines` are the names. People and scripts rely on the output, and a golden file shows every change to it.
func GoldenWithPlane(t *testing.T, lines map[string]string) { goldenWithPlane(t, lines, (*Plane).Run) }

// GoldenOnFakeClock is like GoldenWithPlane, but no time passes during a request.
func GoldenOnFakeClock(t *testing.T, lines map[string]string) {
	goldenWithPlane(t, lines, (*Plane).RunOnFakeClock)
}

func goldenWithPlane(t *testing.T, lines map[string]string, run func(*Plane, ...string) (string, string, int)) {
	for name, line := range lines {
		t.Run(name, func(t *testing.T) {
			p := NewPlane(t)
			out, errOut, exit := run(p, strings.Fields(line)...)
			for what, s := range map[string]string{"stdout": out, "stderr": errOut} {
				if strings.Contains(s, "thesecret") && !(what == "stdout" && strings.HasSuffix(line, "--out -")) {
					t.Errorf("a secret on %s: %s", what, s) // R1
				}
				if i := strings.IndexFunc(s, func(r rune) bool { return r != '\n' && unicode.IsControl(r) }); i >= 0 {
					t.Errorf("%s carries a control character at %d: %q", what, i, s)
				}
			}

			const build = "\"go\": %q,\n  \"os\": %q,\n  \"arch\": %q" // in fleet version --json
			out = strings.Replace(out, fmt.Sprintf(build, runtime.Version(), runtime.GOOS, runtime.GOARCH), fmt.Sprintf(build, "GO", "OS", "ARCH"), 1)
			_, pinned, ok := strings.Cut(errOut, "--ca-pin sha256:")
			if ok {
				errOut = strings.Replace(errOut, pinned[:64], "PIN", 1)
			}

			errOut = strings.ReplaceAll(errOut, fmt.Sprintf("%x", sha256.Sum256(p.Certificate().Raw)), "FINGERPRINT")
			clitest.Golden(t, name, strings.ReplaceAll(transcript(line, out, errOut, exit), p.URL, "https://plane"))
		})
	}
}

// GoldenWithAgents is like GoldenWithPlane, for commands that reach Agents.
func GoldenWithAgents(t *testing.T, lines map[string]string) {
	for name, line := range lines {
		t.Run(name, func(t *testing.T) {
			out, errOut, exit := NewAgents(t).Run(strings.Fields(line)...)
			// Only lines on standard error are checked, because tables on standard output are
			// not shortened without a terminal.
			for l := range strings.Lines(errOut) {
				if n := len([]rune(l)) - 1; n > 80 && !strings.Contains(name, "json") {
					t.Errorf("%d characters: %s", n, l)
				}
			}
			clitest.Golden(t, name, transcript(line, out, errOut, exit))
		})
	}
}

func transcript(line, out, errOut string, exit int) string {
	text := fmt.Sprintf("$ fleet %s\n%s", line, out)
	if errOut != "" {
		text += "--- stderr\n" + errOut
	}
	if exit != 0 {
		text += fmt.Sprintf("--- exit %d\n", exit)
	}
	return text
}
